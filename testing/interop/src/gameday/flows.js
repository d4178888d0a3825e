// BullMQ with a producer and a worker for each node. It reads which flows to add, and prints what has happened, in JSON.
const { readFileSync } = require('node:fs');
const { createInterface } = require('node:readline');
const { FlowProducer, Worker } = require('bullmq');

const [username, password, caFile, ...hosts] = process.argv.slice(2);
const report = (event) => console.log(JSON.stringify(event));
const logError = (error) => console.error(new Date().toISOString(), error.message);

const { QUORATE_CERT, QUORATE_KEY } = process.env;
const identity = QUORATE_CERT && { cert: readFileSync(QUORATE_CERT), key: readFileSync(QUORATE_KEY) };

// As the manual advises. BullMQ counts an error in the command that finishes a job as a failure of that job.
const opts = { attempts: 5 };
// As the manual advises. By default, BullMQ waits up to 20 s after a refusal, also after LOADING from a node that is nearly ready.
const retryStrategy = () => 1000;

const producers = new Map();
for (const host of hosts) {
  const connection = { host, username, password, retryStrategy, tls: { ca: readFileSync(caFile), ...identity } };
  producers.set(host, new FlowProducer({ connection }).on('error', logError));

  const work = async (job) => {
    if (job.name === 'parent') report({ completed: job.id });
  };
  // BullMQ gives up a job that has stalled twice. The log tells that from a job that the cluster has lost.
  new Worker('work', work, { connection }).on('error', logError).on('failed', (job, error) => logError(error));
}

createInterface({ input: process.stdin }).on('line', (line) => {
  const { host, job } = JSON.parse(line);
  const children = ['first', 'second'].map((name) => ({ name, queueName: 'work', opts }));
  producers
    .get(host)
    .add({ name: 'parent', queueName: 'work', opts: { ...opts, jobId: job }, children })
    .then(
      () => report({ added: job }),
      (error) => report({ added: job, error: error.message }),
    );
});
