// The program of scenarios.py for KafkaJS and confluent-kafka-javascript. NAME selects the client.

const { once } = require('node:events')

const [servers, name] = process.argv.slice(2)
const modules = `${process.env.CLIENTS}/${name}/node_modules`
const isKafkaJs = name === 'kafkajs'
const { Kafka, logLevel } = isKafkaJs ? require(`${modules}/kafkajs`) : require(`${modules}/@confluentinc/kafka-javascript`).KafkaJS
const settings = (kafkaJS) => (isKafkaJs ? kafkaJS : { kafkaJS })

async function main() {
  const kafka = new Kafka(settings({ brokers: servers.split(','), logLevel: logLevel.NOTHING }))
  const producer = kafka.producer(settings({ transactionalId: name, idempotent: true }))
  const [member, reader] = [name, `${name}-reader`].map((groupId) => kafka.consumer(settings({ groupId, fromBeginning: true })))
  await Promise.all([producer.connect(), member.connect()])
  for (let number = 0; number < 7; number++) {
    const transaction = await producer.transaction()
    await transaction.send({ topic: name, messages: [0, 1].map((partition) => ({ partition, value: `${number}` })) })
    const topics = [{ topic: name, partitions: [{ partition: 0, offset: `${number}` }] }]
    await transaction.sendOffsets(isKafkaJs ? { consumerGroupId: name, topics } : { consumer: member, topics })
    console.log('open')
    await once(process.stdin, 'data')
    await (number % 2 ? transaction.commit() : transaction.abort())
  }
  await reader.connect()
  await reader.subscribe(isKafkaJs ? { topic: name, fromBeginning: true } : { topic: name })
  await reader.run({ eachMessage: async ({ partition, message }) => partition === 0 && console.log(`${message.value}`) })
}

main()
