// confluent-kafka-javascript, which is librdkafka, as face.js wants it.

const { CompressionTypes, Kafka, logLevel } = require('@confluentinc/kafka-javascript').KafkaJS

const CODECS = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.SNAPPY,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD,
}

module.exports = (address) => {
  const kafka = new Kafka({ kafkaJS: { brokers: [address], logLevel: logLevel.NOTHING } })
  return {
    codecs: Object.keys(CODECS),

    admin: () => kafka.admin(),

    producer: (codec, acks, idempotent) =>
      kafka.producer({ kafkaJS: { compression: CODECS[codec], acks, idempotent } }),

    consumer(groupId) {
      const consumer = kafka.consumer({ kafkaJS: { groupId, fromBeginning: true, autoCommit: false } })
      consumer.follow = async (topic, eachMessage) => {
        await consumer.subscribe({ topic })
        await consumer.run({ eachMessage })
      }
      // The client's own method resolves before the broker responds, so its retry of a commit can overwrite a later one.
      consumer.commitOffsets = (offsets) => {
        if (offsets.length === 0) return
        try {
          consumer._getInternalClient().commitSync(offsets.map((one) => ({ ...one, offset: Number(one.offset) })))
        } catch (error) {
          return `failed ${error.message}`
        }
      }
      return consumer
    },
  }
}
