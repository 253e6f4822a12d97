import assert from "node:assert/strict";
import { waitFor } from "../tests/harness/wait.ts";
import { inFolder } from "./fakes.ts";
import { isSupervised, supervise } from "./supervisor.ts";

/** Supervises a shell script in a folder; its n-th life may ask `$n`. Waits take no time, and are told. */
async function run(script: string, asked: () => Promise<unknown> = () => new Promise(() => {})) {
  const notes: string[] = [];
  const waits: number[] = [];
  let now = 0;
  const host = {
    now: () => now,
    random: () => 1,
    sleep: (ms: number) => {
      waits.push(ms);
      now += ms;
      return Promise.resolve();
    },
  };
  let result: number | Error | undefined;
  await inFolder(async (folder) => {
    const counted = `cd "${folder}"; echo >> lives; n=$(wc -l < lives); ${script}`;
    const command = ["sh", "-c", counted];
    result = await supervise({ command, host, asked, note: (it) => void notes.push(it) })
      .catch((error) => error);
  });
  return { result, notes, waits };
}

Deno.test("a node that is told to restart is started again at once, and one that stops stays so", async () => {
  const { result, waits } = await run(`[ $n -lt 4 ] && exit 75; exit 0`);
  assert.equal(result, 0);
  assert.deepEqual(waits, []);
});

Deno.test("a node that crashes is started again after a pause that grows", async () => {
  const { result, notes, waits } = await run(
    `[ $n -lt 3 ] && exit 1; [ $n = 3 ] && kill -9 $$; exit 0`,
  );
  assert.equal(result, 0);
  assert.deepEqual(waits, [1000, 2000, 4000]);
  assert.match(notes[0], /stopped \(exit code 1\)\. Restarting in 1\.0 s/);
  assert.match(notes[2], /SIGKILL/);
});

Deno.test("a program that is away while it is replaced is started once it is there", () =>
  inFolder(async (folder) => {
    const program = `${folder}/program`;
    const write = (text: string) =>
      Deno.writeTextFile(program, `#!/bin/sh\n${text}\n`, { mode: 0o700 });
    await write(`rm "${program}"; exit 75`);
    const notes: string[] = [];
    const host = { now: () => 0, random: () => 1, sleep: () => write("exit 0") };
    const asked = () => new Promise(() => {});
    const note = (text: string) => void notes.push(text);
    assert.equal(await supervise({ command: [program], host, asked, note }), 0);
    assert.match(notes[1], /No such file.*Restarting in 1\.0 s/);
  }));

Deno.test("a node that cannot live is given up, with what to do", async () => {
  const { result, waits } = await run("exit 7");
  assert.match(String(result), /exited 5 times shortly after starting, last with exit code 7/);
  assert.equal(waits.length, 4);
  assert.equal((await run("exit 2")).result, 2, "a command line that makes no sense never will");
});

Deno.test("a request to stop is passed on, and nothing is started after it", async () => {
  await inFolder(async (folder) => {
    const ready = `${folder}/ready`;
    const trapped = () => waitFor("the shell to set its trap", () => Deno.stat(ready));
    let requests = 0;
    const asked = () => requests++ === 0 ? trapped() : new Promise(() => {});
    const script = `trap 'exit 75' TERM; : > "${ready}"; while :; do sleep 0.01; done`;
    const { result, notes } = await run(script, asked);
    assert.equal(result, 0);
    assert.deepEqual(notes, []);
  });
});

Deno.test("who supervises a process shows in its environment", () => {
  const is = (variables: Record<string, string>) => isSupervised((name) => variables[name], 5);
  assert.equal(is({}), false);
  assert.equal(is({ MYCNET_SUPERVISED: "1" }), true);
  assert.equal(is({ MYCNET_SUPERVISED: "0", KUBERNETES_SERVICE_HOST: "10.0.0.1" }), false);
  assert.equal(is({ KUBERNETES_SERVICE_HOST: "10.0.0.1" }), true);
  assert.equal(is({ INVOCATION_ID: "x" }), true);
  assert.equal(is({ INVOCATION_ID: "x", SYSTEMD_EXEC_PID: "5" }), true);
  assert.equal(is({ INVOCATION_ID: "x", SYSTEMD_EXEC_PID: "4" }), false, "a shell of that unit");
});
