// node relay.js BOOTSTRAP obeys the commands on standard input; see dedup_test.go.
const { createInterface } = require('node:readline')
const { Kafka, CompressionTypes, CompressionCodecs, logLevel } = require('kafkajs')
CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy')

const kafka = new Kafka({ brokers: process.argv[2].split(','), logLevel: logLevel.NOTHING, connectionTimeout: 60000 })
const codecs = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP, snappy: CompressionTypes.Snappy }
let producer, transaction, compression

const commands = {
  async open(mode, codec, name) {
    producer = kafka.producer({ idempotent: mode !== 'plain', transactionalId: mode === 'transactional' ? name : undefined })
    transaction = undefined
    compression = codecs[codec]
    await producer.connect()
  },
  async send(topic, ...ids) {
    const messages = ids.map(id => ({ key: 'key', value: id + ' '.repeat(100), headers: { id } }))
    const [{ baseOffset }] = await (transaction ?? producer).send({ topic, compression, messages })
    return ids.map((_, i) => Number(baseOffset) + i)
  },
  async begin() { transaction = await producer.transaction() },
  async commit() { await transaction.commit() },
  async abort() { await transaction.abort() },
  async close() { await producer.disconnect() },
  async consume(topic, groupId, count) {
    const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 })
    const values = []
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, e => reject(e.payload.error))
      consumer.on(consumer.events.END_BATCH_PROCESS, () => values.length >= Number(count) && resolve())
      consumer.run({ eachMessage: async ({ message }) => { values.push(message.value.toString().trim()) } }).catch(reject)
    })
    await consumer.disconnect()
    return values
  },
}

async function main() {
  for await (const line of createInterface({ input: process.stdin })) {
    const [command, ...args] = line.split(' ')
    try {
      console.log('ok', ...(await commands[command](...args) ?? []).map(String))
    } catch (e) {
      console.log('error', `${e} ${e.type ?? e.cause?.type ?? ''}`.replace(/\n/g, ' '))
    }
  }
  process.exit()
}

main()
