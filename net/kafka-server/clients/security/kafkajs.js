// KafkaJS as a program: `kafkajs.js produce|consume SERVERS FOLDER MECHANISM`. See python_clients.py.

const fs = require('fs')
const path = require('path')
const readline = require('readline')
const { Kafka, Partitioners, logLevel } = require('kafkajs')

const [role, servers, folder, mechanism] = process.argv.slice(2)
const topic = path.basename(folder)
const read = (name) => fs.readFileSync(path.join(folder, name), 'utf8')
const kafka = new Kafka({
  brokers: servers.split(','),
  ssl: { ca: read('ca.pem') },
  sasl: { mechanism, username: topic, password: read('password').trimEnd() },
  // The defaults of one second and five retries are too short for a failover on a busy machine.
  connectionTimeout: 10000,
  retry: { retries: 30, maxRetryTime: 1000 },
  logLevel: logLevel.NOTHING,
})

async function produce() {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner })
  await producer.connect()
  for await (const value of readline.createInterface({ input: process.stdin })) {
    await producer.send({ topic, messages: [{ value }] })
  }
  await producer.disconnect()
}

async function consume() {
  const consumer = kafka.consumer({ groupId: topic, maxWaitTimeInMs: 500 })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(message.value.toString()) })
}

const run = role === 'produce' ? produce : consume
run()
