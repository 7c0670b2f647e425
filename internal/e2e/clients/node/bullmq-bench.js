// BullMQ for internal/tools/bench: adds and processes trivial jobs until stdin is closed.
// Arguments: the port and the worker's concurrency. Prints a line for each job, with the
// nanoseconds from adding it to its completion. Any failure ends the process with status 1.
import { Queue, Worker } from "bullmq";

const [port, concurrency] = process.argv.slice(2).map(Number);
const connection = { host: "127.0.0.1", port };
const name = `bench-${process.pid}`;

function fail(error) {
  console.error(error.message);
  process.exit(1);
}

const waiting = new Map(); // job number -> function to call on completion
const queue = new Queue(name, { connection }).on("error", fail);
const worker = new Worker(name, async (job) => job.data, { connection, concurrency })
  .on("error", fail)
  .on("failed", (_, error) => fail(error))
  .on("completed", (_, number) => {
    const resolve = waiting.get(number) ?? fail(new Error(`job ${number} is unknown or completed twice`));
    waiting.delete(number);
    resolve();
  });

let stopped = false;
process.stdin.resume().on("end", () => {
  stopped = true;
  setTimeout(() => fail(new Error(`${waiting.size} jobs did not complete`)), 4000);
});

// One write for each job would slow Node, which is already the bottleneck.
let lines = "";
setInterval(() => {
  if (lines) process.stdout.write(lines);
  lines = "";
}, 2);

// With a backlog, completing a job also fetches the next. Without one, the worker fetches them one
// at a time, and jobs complete in bursts too far apart to count in a short window.
const producers = 4 * concurrency;

let added = 0;
async function produce() {
  while (!stopped) {
    const number = ++added;
    const start = process.hrtime.bigint();
    const completed = new Promise((resolve) => waiting.set(number, resolve));
    await queue.add("job", number, { removeOnComplete: true });
    await completed;
    const elapsed = process.hrtime.bigint() - start;
    lines += `${elapsed}\n`;
  }
}

try {
  await Promise.all(Array.from({ length: producers }, produce));
  const left = await queue.getJobCountByTypes("waiting", "active", "delayed", "failed");
  if (left > 0) throw new Error(`${left} jobs are left in the queue`);
  await worker.close();
  await queue.obliterate();
} catch (error) {
  fail(error);
}
process.stdout.write(lines, () => process.exit(0));
