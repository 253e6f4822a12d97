/** The application in the image of cluster_test.ts. It replaces the app.ts of a new project. */
import { defineService, defineSession, type Node } from "@mycnet/runtime";
import { z } from "zod";

const greeter = defineService("greeter", {
  version: 1,
  // Not idempotent, so that no retry can hide a lost call.
  methods: { hello: { input: z.string(), output: z.string() } },
});

const counter = defineSession("counter", {
  version: 1,
  shards: 4,
  state: z.object({ count: z.int() }),
  methods: { add: { input: z.int(), output: z.int() } },
});

/** Workers greet. Every pod hosts the counters, but the manifest keeps them off the workers. */
export default function app(node: Node): void {
  node.host(counter, {
    create: () => ({ count: 0 }),
    add: (amount, { state }) => state.count += amount,
  });
  if (node.self.type !== "sclerotia") node.serve(greeter, { hello: () => node.id });
  // The admin API listens on the pod's loopback. This port lets the test read it cheaply.
  const server = Deno.serve({ port: 9000, onListen() {} }, (request) => {
    const { pathname } = new URL(request.url);
    if (pathname === "/self") return Response.json({ ...node.self, health: node.health() });
    const headers = { authorization: `Bearer ${tokenOf(node)}` };
    return fetch(node.adminAddress + pathname, { headers });
  });
  server.unref();
}

function tokenOf({ id }: Node): string {
  return Deno.readTextFileSync(`/var/lib/mycnet/state/nodes/${id}/admin.token`).trim();
}
