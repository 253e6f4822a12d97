import assert from "node:assert/strict";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { launcherVariable } from "../../../cli/launcher_constants.ts";
import { rootPath, startMycnet, tempFolder } from "../../harness/processes.ts";

async function run(source: string, name: string, ...flags: string[]) {
  await using folder = await tempFolder();
  await Deno.writeTextFile(`${folder.path}/${name}`, source);
  const io = Object.assign(new FakeIo(), { cwd: folder.path });
  Object.assign(io.stderr, { isTerminal: true });
  return await cli(["sim", name, ...flags], io);
}

Deno.test("the guide's scenario passes, behind a progress bar", async () => {
  const guide = await Deno.readTextFile(`${rootPath}docs/guides/testing.md`);
  const source = guide.split("// scenario.ts\n")[1].split("```")[0];
  const { code, out, err } = await run(source, "scenario.ts", "--seeds", "3");
  assert.equal(code, 0, err);
  assert.match(out, /^Seeds 1 to 3 passed/);
  assert.match(err, /\[#{10}-{20}\] 1\/3 seeds/);
});

Deno.test("a failure prints the command that repeats its seed", async () => {
  const source = `export default (sim) => { if (sim.seed === 7) throw new Error("unlucky"); };`;
  const { code, out, err } = await run(source, "it's.ts");
  assert.deepEqual([code, out], [1, `mycnet sim 'it'\\''s.ts' --from 7 --seeds 1\n`]);
  assert.match(err, /unlucky[^]*Seed 7 failed, after 6 passed/);
  const again = await run(source, "a.ts", "--from", "7", "--seeds", "1", "--json");
  assert.equal(JSON.parse(again.out).failure.seed, 7);
});

Deno.test("a module's options reach the simulation, and mistakes are named", async () => {
  const slow = `export const options = { maxVirtualMs: 5 }; export default (sim) => sim.run(10);`;
  assert.match((await run(slow, "a.ts")).err, /exceeds maxVirtualMs \(5\)/);
  assert.match((await run("export {};", "a.ts")).err, /no function as its default export/);
  assert.match((await run(slow, "a.ts", "--seeds", "0")).err, /--seeds "0": must be a whole/);
});

Deno.test("a misspelled option is refused, and an error names its line", async () => {
  const withOptions = (options: string) =>
    run(`export const options = ${options}; export default () => {};`, "a.ts");
  assert.match(
    (await withOptions("{ netwrk: {} }")).err,
    /options\.netwrk.*did you mean "network"/,
  );
  assert.match((await withOptions("{ network: { los: 1 } }")).err, /network\.los\b.*"loss"/);
  const { err } = await run("export default (sim) => {\n  sim.serve();\n};", "a.ts");
  assert.match(err, /sim\.serve is not a function[^]*a\.ts:2:\d+/);
  assert.doesNotMatch(err, /the end of its trace/);
});

Deno.test("Ctrl-C under the launcher is no failure of a seed", async () => {
  await using folder = await tempFolder();
  const source = `export const options = { maxEvents: Infinity, maxVirtualMs: Infinity };
    export default async (sim) => {
      console.log('{"event":"running"}');
      for (;;) await sim.run(1);
    };`;
  await Deno.writeTextFile(`${folder.path}/a.ts`, source);
  const env = { [launcherVariable]: `${Deno.pid}` };
  await using child = startMycnet(["sim", `${folder.path}/a.ts`], { env });
  await child.event("running");
  child.signal("SIGINT");
  assert.equal((await child.ended()).code, 130, child.stderr.join("\n"));
});
