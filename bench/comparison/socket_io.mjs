/** Socket.IO with its Redis adapter: one server has the sockets, and another emits to their room. */
import { spawn } from "node:child_process";
import { createServer } from "node:http";
import process from "node:process";
import { createAdapter } from "@socket.io/redis-adapter";
import { Redis } from "ioredis";
import { Server } from "socket.io";
import { argument, fail, serveCommands } from "./serve.mjs";

const { port, redisPort, folder } = argument;
const redis = spawn("setpriv", [
  ...["--pdeathsig", "KILL", "redis-server", "--bind", "127.0.0.1", "--port", redisPort],
  ...["--dir", folder, "--save", ""],
], { stdio: "ignore" }).on("error", fail);

async function server() {
  // Connecting is retried until the server listens.
  const clients = [0, 1].map(() => new Redis(redisPort, "127.0.0.1").on("error", () => {}));
  await Promise.all(clients.map((it) => it.ping()));
  return new Server({ adapter: createAdapter(...clients) });
}

const front = await server();
const back = await server();
front.on("connection", (socket) => socket.join("lobby"));
front.attach(createServer().listen(port, "127.0.0.1"));

let sequence = 0;
await serveCommands({
  cpu() {
    const { user, system } = process.cpuUsage();
    return user + system;
  },
  publish({ text, count }) {
    for (let at = 0; at < count; at++) {
      back.to("lobby").emit("said", { sequence: ++sequence, value: text });
    }
  },
}, () => redis.kill("SIGKILL"));
