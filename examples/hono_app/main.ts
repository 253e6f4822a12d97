/**
 * Embeds a node in an existing web server.
 *
 *   deno run --allow-net=127.0.0.1 examples/hono_app/main.ts
 *   curl http://127.0.0.1:8000/prices/apple
 *
 * The optional argument is the port; 0 picks a free one. Ctrl-C shuts down gracefully: the server
 * finishes its in-flight requests, then the node leaves the cluster.
 */
import { createNode } from "@mycnet/runtime";
import { application, servePrices } from "./app.ts";

const [port = "8000"] = Deno.args;

await using node = await createNode({
  config: false,
  // Set bindAddress and seeds to join a cluster. Standalone, the node serves its own calls.
  node: { id: "web", cluster: "shop", type: "sclerotia", bindAddress: false },
  plugins: { identity: { insecure: true }, tls: false, admin: false, "http-gateway": false },
});
await using _serving = servePrices(node, { apple: 3, pear: 4 });

const { promise: stopped, resolve: stop } = Promise.withResolvers<void>();
for (const signal of ["SIGINT", "SIGTERM"] as const) Deno.addSignalListener(signal, stop);

await using server = Deno.serve({
  hostname: "127.0.0.1",
  port: Number(port),
  onListen: ({ hostname, port }) => console.log(`serving http://${hostname}:${port}`),
}, application(node).fetch);
node.beforeStop(() => server.shutdown()); // For a stop that the cluster asks for, such as a leave.

await Promise.race([stopped, node.closed]);
console.log("stopping");
// `await using` now disposes of everything in reverse order: server, service, node.
