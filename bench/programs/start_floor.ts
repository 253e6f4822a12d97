/** What a client's start costs without running mycnet: Deno, zod, a listener and a TLS handshake. */
import "node:crypto";
import { connect } from "node:tls";
import { z } from "zod";

const { seed } = z.object({ seed: z.string() }).parse(JSON.parse(Deno.args[0]));
// Never true. Deno reads every module that a program could import.
if (seed === "") await import("../../mod.ts");
await using _admin = Deno.serve(
  { hostname: "127.0.0.1", port: 0, onListen() {} },
  () => new Response(),
);
const { hostname, port } = new URL(seed);
// The handshake ends at the server's certificate, which this program has no authority for.
await new Promise((resolve) =>
  connect({ host: hostname, port: Number(port), ca: [] }).on("error", resolve)
);
console.log(JSON.stringify({ ready: { rss: Deno.memoryUsage().rss } }));
await new Response(Deno.stdin.readable).bytes();
