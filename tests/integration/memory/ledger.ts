/**
 * A program that counts in a region whenever it gets it, and prints each number once it is committed.
 * The number stands in every page, so that a torn checkpoint shows. Its argument is its configuration.
 */
import { codeOf, createNode } from "../../../mod.ts";

const pages = 32;
const say = (line: object) => console.log(JSON.stringify(line));
void Deno.stdin.readable.pipeTo(new WritableStream()).then(() => Deno.exit());
const node = await createNode({ config: Deno.args[0], watch: false });
while (true) {
  const options = { bytes: pages * 4096, wait: Infinity, requireBackup: true };
  await using region = await node.memory("ledger", options);
  const { epoch } = region;
  const words = new Uint32Array(region.bytes.buffer);
  const places = Array.from({ length: pages }, (_, page) => page * 1024);
  say({ event: "opened", epoch, found: [...new Set(places.map((at) => words[at]))] });
  try {
    while (true) {
      for (const at of places) words[at]++;
      const { backup } = await region.commit();
      say({ event: "told", epoch, number: words[0], backup });
      await new Promise((resume) => setTimeout(resume, 2));
    }
  } catch (error) {
    say({ event: "deposed", epoch, code: codeOf(error) });
  }
}
