/** A project for the tests of `mycnet node --workers`. */
import assert from "node:assert/strict";
import { runMycnet } from "../../harness/cluster_cli.ts";
import { freePorts } from "../../harness/ports.ts";
import { type Child, nodeArguments, rootPath, startMycnet } from "../../harness/processes.ts";
import type { Started } from "../../harness/processes.ts";

/** Each process prints what it is, and has a method that waits until it is told to stop. */
export const app = (release: string) => `
import { defineService, defineTable } from "${rootPath}mod.ts";
import { settings } from "${rootPath}core/mod.ts";
import { z } from "zod";
const say = (value) => console.log(JSON.stringify(value));
const methods = { hold: { input: z.null(), output: z.string() } };
export default (node) => {
  const { id } = node;
  const signalled = new Promise((resolve) => Deno.addSignalListener("SIGTERM", resolve));
  node.host(defineTable("notes", { version: 1, shards: 4, state: z.object({ text: z.string() }) }));
  node.serve(defineService("work", { version: 1, methods }), {
    hold: () => (say({ event: "holding" }), signalled.then(() => id)),
  });
  const { memoryLimitBytes, type } = node.get(settings);
  say({ event: "app", id, type, pid: Deno.pid, memoryLimitBytes, release: "${release}" });
};`;

/** @param host an address of this test alone, since the ports after a free one belong to others. */
export async function writeProject(folder: string, host: string, node = {}): Promise<void> {
  const [links, admin, gateway] = freePorts(3).map((it) => ({ bindAddress: `${host}:${it}` }));
  const plugins = { admin, "public-gateway": { ...gateway, services: [] } };
  await Deno.mkdir(folder, { recursive: true });
  await Deno.writeTextFile(`${folder}/app.ts`, app("first"));
  const mycnet = { node: { ...links, ...node }, plugins };
  await Deno.writeTextFile(`${folder}/deno.json`, JSON.stringify({ mycnet }));
}

export async function mycnet(cwd: string, line: string): Promise<string> {
  const { code, stdout, stderr } = await runMycnet(line.split(" "), cwd);
  assert.equal(code, 0, `${line}: ${stderr.join("\n")}`);
  return stdout.join("\n");
}

export function startGroup(cwd: string, line: string, env = {}): Child {
  return startMycnet([...nodeArguments, ...line.split(" ")], { cwd, env });
}

/** Returns the events of one kind that a group has printed so far. */
export function eventsOf(group: Child, kind: string) {
  return group.stdout.map((it) => JSON.parse(it)).filter(({ event }) => event === kind);
}

/** Waits until a process has started that many times, and returns what it has said of itself. */
export async function startOf(group: Child, id: string, times = 1) {
  let starts = 0;
  const isIt = (it) => it.event === "started" && it.id === id && ++starts === times;
  const started = await group.json(`the start of ${id}`, (it) => isIt(it) ? it : undefined);
  return { ...eventsOf(group, "app").findLast((it) => it.id === id), ...started as Started };
}
