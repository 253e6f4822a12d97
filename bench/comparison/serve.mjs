/**
 * The peer's end of the pipe to the bench: what lib/program.ts does in Deno, for Node.
 * It ends when its standard input does, so that it outlives nobody.
 */
import { createReadStream } from "node:fs";
import process from "node:process";
import { createInterface } from "node:readline";
import { load } from "./load.js";

/** The argument that the program was started with. */
export const argument = JSON.parse(process.argv[2]);

/** Answers `load` with calls of these kinds, and any other commands. */
export function serve(starts, ending, commands = {}) {
  return serveCommands({ load: (options) => load(starts, options), ...commands }, ending);
}

/** Passes the sessions in the output of `mycnet backup export` to `insert`, as keys and JSON. */
export async function importSessions(path, insert) {
  const rows = [];
  for await (const line of createInterface({ input: createReadStream(path) })) {
    const { kind, key, state } = JSON.parse(line);
    if (kind === "session") rows.push([key, JSON.stringify(state)]);
    if (rows.length === 5000) await insert(rows.splice(0));
  }
  if (rows.length > 0) await insert(rows);
}

/** Says that it is ready, then answers until standard input ends; `ending` runs last. */
export async function serveCommands(commands, ending = () => {}) {
  console.log(JSON.stringify({ ready: "" }));
  for await (const line of createInterface({ input: process.stdin })) {
    const { id, command, argument } = JSON.parse(line);
    try {
      console.log(JSON.stringify({ id, result: await commands[command](argument) }));
    } catch (error) {
      console.log(JSON.stringify({ id, error: error.stack }));
    }
  }
  await ending();
  process.exit(0);
}

/** What fails ends the program: a bench with failures measures nothing. */
export function fail(error) {
  console.error(error);
  process.exit(1);
}
