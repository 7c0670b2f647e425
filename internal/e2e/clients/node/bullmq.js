// BullMQ for applications_test.go: a producer and a worker.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";
import { report, reportVersion } from "./report.js";

const [host, port] = process.env.ACKNOWLEDGE.split(":");
const connection = { host, port: Number(port) };

new Worker(
  "jobs",
  async (job) => {
    await sleep(100);
    report("done", job.data);
  },
  // If the reply to a fetch is lost, the job runs once its lock has expired. The two times are
  // 30 s by default, and shorter only to keep the test short.
  { connection, concurrency: 2, lockDuration: 8000, stalledInterval: 1000 },
);

const queue = new Queue("jobs", { connection });
reportVersion("bullmq");
for await (const number of createInterface({ input: process.stdin })) {
  try {
    await queue.add("job", number);
    report("queued", number);
  } catch (error) {
    report("error", error.message);
  }
}
