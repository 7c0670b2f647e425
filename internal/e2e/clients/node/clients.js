// Test client that uses node-redis or ioredis with default options. See the
// library type in clients_test.go for what it must do.
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const [library, host, port] = process.argv.slice(2);

const connect = {
  "node-redis": async () => {
    const { createClient } = await import("redis");
    return createClient({ url: `redis://${host}:${port}` }).connect();
  },
  ioredis: async () => {
    const { Redis } = await import("ioredis");
    return new Redis(Number(port), host);
  },
}[library];

const clients = [];
for (let i = 0; i < 20; i++) {
  const client = await connect();
  const key = `${library}-${i}`;
  await client.set(key, key);
  const got = await client.get(key);
  if (got !== key) {
    throw new Error(`GET ${key}: ${got}`);
  }
  clients.push(client);
}
console.log(require(library === "ioredis" ? "ioredis/package.json" : "redis/package.json").version);
process.stdin.on("end", () => process.exit(0)).resume();
