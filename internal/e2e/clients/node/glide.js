// Valkey GLIDE for multiplexed_test.go: a list as a queue.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { GlideClient } from "@valkey/valkey-glide";
import { report, reportVersion } from "./report.js";

const [host, port] = process.env.DEFAULT.split(":");
const client = await GlideClient.createClient({
  addresses: [{ host, port: Number(port) }],
  requestTimeout: 60000,
  advancedConfiguration: { connectionTimeout: 60000 },
});

async function consume() {
  for (;;) {
    try {
      const number = await client.lpop("glide");
      if (number !== null) report("done", number);
    } catch (error) {
      report("error", error.message);
    }
    await sleep(30);
  }
}

reportVersion("@valkey/valkey-glide");
consume();
for await (const number of createInterface({ input: process.stdin })) {
  try {
    await client.rpush("glide", [number]);
    report("queued", number);
  } catch (error) {
    report("error", error.message);
  }
}
