// One BullMQ application. All teams use the same names, so a job of another team would arrive here.
const { Queue, QueueEvents, Worker } = require('bullmq');
const { readFileSync } = require('fs');

const [port, team] = process.argv.slice(2);
const JOBS = 200;
const tls = { ca: readFileSync('ca.pem'), cert: readFileSync(`${team}.pem`), key: readFileSync(`${team}.key`) };
const connection = { host: '127.0.0.1', port: Number(port), tls, username: team, password: 'pw', maxRetriesPerRequest: null };

(async () => {
  const queue = new Queue('jobs', { connection });
  const events = new QueueEvents('jobs', { connection });
  const worker = new Worker('jobs', async (job) => `${job.data.team} by ${team}`, { connection, concurrency: 10 });
  await Promise.all([events.waitUntilReady(), worker.waitUntilReady()]);
  for (let number = 1; number <= JOBS; number += 1) {
    const job = await queue.add('job', { team });
    const result = await job.waitUntilFinished(events, 60000);
    if (job.id !== `${number}` || result !== `${team} by ${team}`) throw new Error(`job ${job.id}: ${result}`);
  }
  const [completed, workers] = [await queue.getCompletedCount(), await queue.getWorkersCount()];
  if (completed !== JOBS || workers !== 1) throw new Error(`${completed} jobs, ${workers} workers`);
  console.log(`${team}: BullMQ has completed its ${JOBS} jobs, and sees only its own worker`);
  process.exit(0);
})().catch((error) => {
  console.error(error);
  process.exit(1);
});
