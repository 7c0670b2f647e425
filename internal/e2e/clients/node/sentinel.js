// Test client that uses node-redis or ioredis in Sentinel mode. See the
// sentinelLibrary type in sentinel_client_test.go for what it must do.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

const require = createRequire(import.meta.url);
const [library, host] = process.argv.slice(2);
const port = Number(process.argv[4]);
const password = process.env.SENTINEL_PASSWORD || undefined;
const packageName = library === "ioredis" ? "ioredis" : "redis";
const { createSentinel, Redis } = require(packageName);

const connect = {
  "node-redis": async (replica, report) => {
    const client = createSentinel({
      name: "mymaster",
      sentinelRootNodes: [{ host, port }],
      sentinelClientOptions: { password },
      replicaPoolSize: replica ? 1 : 0,
    });
    client.on("error", report);
    client.on("client-error", (event) => report(`client-error ${event.type}: ${event.error.message}`));
    client.on("reconnecting", () => report("reconnecting"));
    await client.connect();
    return { push: (key, n) => client.rPush(key, n), get: (key) => client.get(key), close: () => client.close() };
  },
  ioredis: async (replica, report) => {
    const client = new Redis({
      name: "mymaster",
      sentinels: [{ host, port }],
      sentinelPassword: password,
      role: replica ? "slave" : "master",
    });
    client.on("error", report);
    client.on("sentinelError", report);
    client.on("reconnecting", () => report("reconnecting")); // precedes every retry
    return { push: (key, n) => client.rpush(key, n), get: (key) => client.get(key), close: () => client.disconnect() };
  },
}[library];

let stdinClosed = false;

async function run(action, key, count) {
  const report = (err) => console.log(`error ${key}: ${err}`);
  try {
    const client = await connect(action === "read", report);
    if (action === "read") {
      console.log(`value ${key} ${await client.get(key)}`);
    } else {
      for (let n = 1; count === "0" ? !stdinClosed : n <= Number(count); n++) {
        await client.push(key, String(n)).then(() => console.log(`ack ${key} ${n}`), report);
        await sleep(20);
      }
    }
    await client.close();
  } catch (err) {
    report(err);
  }
}

console.log(`version ${require(`${packageName}/package.json`).version}`);
const clients = [];
for await (const line of createInterface({ input: process.stdin })) {
  clients.push(run(...line.split(" ")));
}
stdinClosed = true;
await Promise.all(clients);
process.exit(0);
