// Prints the header id of each record of a topic, until the ID LAST.
// Usage: reader.js BROKER TOPIC GROUP LAST
const { Kafka, logLevel } = require("kafkajs");

/**
 * @param {string} broker
 * @param {string} topic
 * @param {string} groupId
 * @param {string} last
 * @returns {Promise<void>}
 */
async function read(broker, topic, groupId, last) {
  const consumer = new Kafka({ brokers: [broker], logLevel: logLevel.ERROR }).consumer({ groupId });
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    if (!payload.restart) {
      process.exitCode = 1;
    }
  });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => {
      const id = String(message.headers?.id);
      console.log(id);
      if (id === last) {
        void consumer.disconnect(); // not awaited, because it waits for this handler
      }
    },
  });
}

const [broker, topic, groupId, last] = process.argv.slice(2);
read(broker, topic, groupId, last);
