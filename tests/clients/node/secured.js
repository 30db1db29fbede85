// kafkajs at each secured listener: it creates a topic, produces, and reads in a group.
// The arguments and the files are described in tests/cases/security/clients.rs.
'use strict'

const { Kafka, logLevel } = require('kafkajs')
const fs = require('node:fs')
const s = require('./steps.js')

const [folder, ...ways] = process.argv.slice(3)
const file = name => fs.readFileSync(`${folder}/${name}`, 'utf8')

async function run (topic, address, protocol, mechanism) {
  const settings = { brokers: [address], logLevel: logLevel.NOTHING, connectionTimeout: s.limitMs, retry: { retries: 8 } }
  if (protocol.endsWith('SSL')) settings.ssl = { ca: file('ca.pem') }
  if (protocol === 'SSL') {
    Object.assign(settings.ssl, { cert: file('alice.pem'), key: file('alice.key') })
  } else {
    const oauthBearerProvider = async () => ({ value: file('token') })
    settings.sasl = { mechanism: mechanism.toLowerCase(), username: 'alice', password: file('password'), oauthBearerProvider }
  }
  const kafka = new Kafka(settings)
  const clients = [kafka.admin(), kafka.producer(), kafka.consumer({ groupId: topic, maxWaitTimeInMs: 50 })]
  const [admin, producer, consumer] = clients
  for (const client of clients) await client.connect()
  await admin.createTopics({ topics: [{ topic, numPartitions: 1, replicationFactor: 1 }] })
  await producer.send({ topic, messages: Array(s.records).fill({ value: 'v' }) })
  let read = 0
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async () => { read++ } })
  await s.until('all records', () => read >= s.records)
  for (const client of clients) await client.disconnect()
  return `${read} read`
}

async function main () {
  for (const way of ways.map(way => way.split('/'))) await s.step(way[0], () => run(...way))
  // Timers of a client that hangs must not keep the process.
  process.exit(0)
}

main()
