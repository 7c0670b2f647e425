// Socket.IO for multiplexed_test.go: one server broadcasts to a client of another. The adapter does
// not handle a failed PUBLISH, so an error reply ends this process.
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { createAdapter } from "@socket.io/redis-adapter";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { io } from "socket.io-client";
import { report, reportVersion } from "./report.js";

async function startServer() {
  const publisher = new Redis(`redis://${process.env.CLOSE}`, { maxRetriesPerRequest: null });
  const subscriber = publisher.duplicate();
  for (const client of [publisher, subscriber]) {
    client.on("error", (error) => report("error", error.message));
  }
  const http = createServer().listen(0, "127.0.0.1");
  await once(http, "listening");
  const server = new Server(http, { adapter: createAdapter(publisher, subscriber) });
  await subscriber.ping(); // answered after the adapter's subscriptions
  return server;
}

const [sender, receiver] = [await startServer(), await startServer()];
const browser = io(`http://127.0.0.1:${receiver.httpServer.address().port}`, { transports: ["websocket"] });
browser.on("number", (number) => report("done", number));
await once(browser, "connect");

reportVersion("socket.io");
for await (const number of createInterface({ input: process.stdin })) {
  sender.emit("number", number);
  report("queued", number);
}
