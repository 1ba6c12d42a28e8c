// A client for JavaScript behind a line protocol: a command a line on standard input, one line back. Fields are separated by
// spaces, bytes are Base64, null is "-", and nothing is "=". `lines.py` is the other end; `library.js` beside this file is the
// client.

const readline = require('node:readline')
const { setTimeout: sleep } = require('node:timers/promises')

const PATIENCE_MILLIS = 30_000
// A request has this many records: they are produced while others are still being read.
const TOGETHER = 500

const kafka = require('./library')(process.argv[2])
const lines = readline.createInterface({ input: process.stdin })[Symbol.asyncIterator]()

// The member of a group: what came and was not polled yet, and what is to be committed.
let member
const waiting = []
const next = new Map()

const commands = {
  async create(topic, partitions, ...settings) {
    const configEntries = settings.map((one) => ({ name: one.split('=')[0], value: one.split('=')[1] }))
    await using(kafka.admin(), (admin) =>
      admin.createTopics({ topics: [{ topic, numPartitions: Number(partitions), configEntries }] }))
  },

  delete: (topic) => using(kafka.admin(), (admin) => admin.deleteTopics({ topics: [topic] })),

  topics: () => using(kafka.admin(), async (admin) => (await admin.listTopics()).join(' ')),

  async produce(topic, partition, codec, acks, idempotent, count) {
    if (!kafka.codecs.includes(codec)) return `cannot it has ${codec} only through a native package`
    const client = kafka.producer(codec, acks === 'all' ? -1 : Number(acks), idempotent === 'true')
    return using(client, async (producer) => {
      const offsets = []
      for await (const messages of records(Number(count))) {
        messages.forEach((one) => (one.partition = Number(partition)))
        const [{ baseOffset }] = await producer.send({ topic, messages })
        messages.forEach((_, at) => offsets.push(Number(baseOffset) + at))
      }
      return offsets.join(' ')
    })
  },

  // It reads in groups only.
  read: (topic, partition, offset, count) =>
    using(kafka.consumer(`reader-${process.pid}-${Date.now()}`), async (consumer) => {
      const found = []
      let wanted = Number(offset)
      await consumer.follow(topic, async (one) => {
        if (one.partition === Number(partition) && Number(one.message.offset) >= wanted) {
          found.push(one.message)
          wanted = Number(one.message.offset) + 1
        }
      })
      consumer.seek({ topic, partition: Number(partition), offset })
      for (const end = Date.now() + PATIENCE_MILLIS; found.length < count && Date.now() < end; ) await sleep(10)
      return found.slice(0, count).map(line).join('|')
    }),

  time: (topic, partition, millis) =>
    using(kafka.admin(), async (admin) => {
      const found = await admin.fetchTopicOffsetsByTimestamp(topic, Number(millis))
      return found.find((one) => one.partition === Number(partition)).offset
    }),

  async member(groupId, topic) {
    member = kafka.consumer(groupId)
    await member.connect()
    await member.follow(topic, async ({ topic, partition, message }) =>
      waiting.push({ topic, partition, offset: message.offset }))
  },

  async poll() {
    for (const end = Date.now() + 1000; waiting.length === 0 && Date.now() < end; ) await sleep(10)
    const polled = waiting.splice(0)
    polled.forEach((one) => next.set(one.partition, { ...one, offset: String(Number(one.offset) + 1) }))
    return polled.map((one) => `${one.partition}:${one.offset}`).join(' ')
  },

  partitions: () => owned().join(' '),

  commit: () => member.commitOffsets([...next.values()].filter((one) => owned().includes(one.partition))),

  leave: () => member.disconnect(),
}

async function main() {
  for await (const line of lines) {
    const [command, ...asked] = line.split(' ')
    process.stdout.write(`${(await commands[command](...asked)) ?? ''}\n`)
  }
  process.exit(0)
}

const owned = () => member.assignment().map((one) => one.partition)

async function using(client, job) {
  await client.connect()
  try {
    return await job(client)
  } finally {
    await client.disconnect()
  }
}

// An empty line says that they may come.
async function* records(count) {
  process.stdout.write('\n')
  for (let left = count; left > 0; left -= TOGETHER) {
    const some = []
    while (some.length < Math.min(left, TOGETHER)) some.push(record((await lines.next()).value))
    yield some
  }
}

function record(line) {
  const [key, value, ...fields] = line.split(' ')
  const headers = {}
  for (const field of fields) {
    const at = field.indexOf(':')
    ;(headers[field.slice(0, at)] ??= []).push(bytes(field.slice(at + 1)))
  }
  return { key: bytes(key), value: bytes(value), headers }
}

function line({ key, value, headers }) {
  const all = Object.entries(headers ?? {}).flatMap(([name, values]) => [values].flat().map((one) => [name, one]))
  return [text(key), text(value), ...all.map(([name, one]) => `${name}:${text(one)}`)].join(' ')
}

const bytes = (text) => (text === '-' ? null : Buffer.from(text === '=' ? '' : text, 'base64'))
const text = (bytes) => (bytes === null ? '-' : bytes.toString('base64') || '=')

main()
