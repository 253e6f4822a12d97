/** The Deno servers of broadcast.ts: a gateway with a session's host behind it, or a bare loop. */
import { z } from "zod";
import { defineSession } from "../../mod.ts";
import { createTestCluster } from "../../testing.ts";
import { cpuUs } from "../lib/cpu.ts";
import { programArgument, serveCommands } from "../lib/program.ts";
import type { BroadcastArgument } from "./broadcast_receiver.ts";

const { protocol, port, sockets } = programArgument<BroadcastArgument>();

function serve(publish: (text: string) => unknown): Promise<void> {
  return serveCommands("", {
    cpu: cpuUs,
    async publish(argument) {
      const { text, count } = argument as { text: string; count: number };
      await Promise.all(Array.from({ length: count }, () => publish(text)));
    },
  });
}

async function runGateway(): Promise<void> {
  const room = defineSession("room", {
    version: 1,
    shards: 1,
    state: z.object({}),
    events: z.string(),
    methods: { say: { input: z.string(), output: z.void() } },
  });
  const gateway = {
    bindAddress: `127.0.0.1:${port}`,
    services: ["room"],
    anonymous: ["room"],
    // All sockets have one address, and so count as one client.
    maxCalls: 4 * sockets,
    rate: { perSecond: 1e6 },
  };
  await using cluster = await createTestCluster(2, {
    node: (at) => ({ plugins: { "public-gateway": at === 0 && gateway } }),
  });
  const [front, back] = cluster.nodes;
  back.host(room, { create: () => ({}), say: (text, { publish }) => publish(text) }, {
    authorize: () => true,
  });
  await front.session(room, "lobby").say("", { timeout: "60s" });
  const { say } = back.session(room, "lobby");
  await serve((text) => say(text, { timeout: "60s" }));
}

async function runBare(): Promise<void> {
  const open = new Set<WebSocket>();
  Deno.serve({ hostname: "127.0.0.1", port, onListen() {} }, (request) => {
    const { socket, response } = Deno.upgradeWebSocket(request, { idleTimeout: 0 });
    socket.onopen = () => {
      open.add(socket);
      socket.send("joined");
    };
    socket.onclose = () => open.delete(socket);
    return response;
  });
  let sequence = 0;
  await serve((value) => {
    const message = JSON.stringify({ sequence: ++sequence, value });
    for (const socket of open) socket.send(message);
  });
}

await (protocol === "bare" ? runBare() : runGateway());
Deno.exit();
