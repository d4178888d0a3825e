// Adds and processes BullMQ jobs until SIGTERM. Arguments: the port, the name of this phase, and the jobs per second.
// With a rate of 0, it only processes what is left. It prints the names of the jobs that were added, and of those that ran.
const { Queue, Worker } = require('bullmq');

const [port, phase, rate] = process.argv.slice(2);
const BATCHES_PER_S = 20;
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

(async () => {
  const connection = { port: Number(port), maxRetriesPerRequest: null };
  const queue = new Queue('moving', { connection });
  const [added, ran] = [[], []];
  const worker = new Worker('moving', async (job) => void ran.push(job.name), { connection, concurrency: 20 });
  let isOver = false;
  process.on('SIGTERM', () => (isOver = true));

  while (!isOver) {
    const names = Array.from({ length: rate / BATCHES_PER_S }, (_, at) => `${phase}-${added.length + at}`);
    // Delayed jobs are still waiting when the queue moves.
    const jobs = names.map((name, at) => ({ name, data: {}, opts: { removeOnComplete: 100, delay: at % 2 ? 8000 : 0 } }));
    await Promise.all([queue.addBulk(jobs), sleep(1000 / BATCHES_PER_S)]);
    added.push(...names);
    isOver ||= rate === '0' && (await queue.getJobCountByTypes('waiting', 'delayed', 'active')) === 0;
  }

  await worker.close();
  await queue.close();
  console.log(JSON.stringify({ added, ran }));
})();
