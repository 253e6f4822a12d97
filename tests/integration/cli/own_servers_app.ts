/** A module with three servers. Each request calls its node once the request's port has closed. */
import { createServer } from "node:http";
import { promisify } from "node:util";
import { z } from "zod";
import { defineService, type Node } from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";

const hostname = "127.0.0.1";
const ports = Deno.env.get("PORTS")!.split(",").map(Number);
const methods = { ping: { input: z.null(), output: z.string() } };
const table = defineService("table", { version: 1, methods });
let node: Node;

async function answer(port: number): Promise<string> {
  console.log(JSON.stringify({ event: `request ${port}` }));
  const isClosed = () => Deno.connect({ hostname, port }).then((it) => it.close(), () => true);
  await waitFor("the port to close", isClosed);
  return await node.client(table).ping(null).catch(String);
}

const handlerOf = (port: number) => async () => new Response(await answer(port));
Deno.serve({ hostname, port: ports[0], onListen() {} }, handlerOf(ports[0]));

export default async function app(started: Node): Promise<unknown> {
  node = started;
  await node.serve(table, { ping: () => "pong" }).whenReady();
  const stack = new AsyncDisposableStack();
  const { signal } = stack.adopt(new AbortController(), (it) => it.abort());
  Deno.serve({ hostname, port: ports[1], signal, onListen() {}, handler: handlerOf(ports[1]) });
  const server = createServer(async (_, response) => response.end(await answer(ports[2])));
  stack.defer(() => promisify(server.close).call(server));
  await new Promise<void>((resolve) => server.listen(ports[2], hostname, resolve));
  return stack;
}
