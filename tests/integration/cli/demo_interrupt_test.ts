// The demo leaves nothing behind, whenever and however it is interrupted.
import assert from "node:assert/strict";
import {
  Child,
  rootPath,
  startMycnet,
  taskPermissions,
  tempFolder,
} from "../../harness/processes.ts";
import { assertNothingLeft, filesIn, gone, processesOf } from "./demo_fixture.ts";

/** What the demo says when it reaches a moment, and the signal that it gets there. */
const interruptions: readonly [signal: Deno.Signal, at: RegExp][] = [
  ["SIGHUP", /starting five processes/],
  ["SIGINT", /kill -9/],
  ["SIGTERM", /starting elm again/],
];

for (const [signal, at] of interruptions) {
  Deno.test(`${signal} when the demo says "${at.source}" leaves no process and no file`, async () => {
    await using folder = await tempFolder();
    await using demo = startMycnet(["demo"], { env: { TMPDIR: folder.path } });
    await demo.line("its progress", (line) => at.test(line) ? line : undefined);
    demo.signal(signal);
    assert.equal((await demo.ended()).code, 130);
    await assertNothingLeft(folder.path);
  });
}

/** The demo in a terminal: `script` gives it one, and takes the test's input for its keyboard. */
function inTerminal(folder: string): Child {
  const command = [Deno.execPath(), "run", "--quiet", ...taskPermissions("demo")];
  const demo = [...command, `${rootPath}mod.ts`, "demo"].join(" ");
  return new Child("script", ["-qfec", demo, "/dev/null"], {
    env: { TMPDIR: folder, TERM: "xterm", SHELL: "/bin/sh" },
  });
}

const onScreen = (line: string) => /calls\/s/.test(line) ? line : undefined;

Deno.test("Ctrl-C typed in a terminal, which reaches every process, leaves no process and no file", async () => {
  await using folder = await tempFolder();
  await using terminal = inTerminal(folder.path);
  await terminal.line("calls on the screen", onScreen);
  await terminal.type("\x03");
  assert.equal((await terminal.ended()).code, 130);
  assert.match(terminal.stdout.join("\n"), /Stopped by SIGINT; nothing was left behind/);
  await assertNothingLeft(folder.path);
});

Deno.test("a terminal that is closed under the demo leaves no process and no file", async () => {
  await using folder = await tempFolder();
  await using terminal = inTerminal(folder.path);
  await terminal.line("calls on the screen", onScreen);
  assert.ok((await processesOf(folder.path)).length >= 5, "the five children run");
  await terminal.kill();
  await gone(folder.path);
  await assertNothingLeft(folder.path);
});

Deno.test("a demo killed with kill -9 takes its children along, and the next one clears its folder", async () => {
  await using folder = await tempFolder();
  const env = { TMPDIR: folder.path };
  await using first = startMycnet(["demo"], { env });
  await first.line("its progress", (line) => /about to kill/.test(line) ? line : undefined);
  await first.kill();
  await gone(folder.path);
  assert.equal((await filesIn(folder.path)).length, 1, "nobody was left to remove the folder");
  await using second = startMycnet(["demo"], { env });
  await second.line("its progress", (line) => /starting five/.test(line) ? line : undefined);
  assert.equal((await filesIn(folder.path)).length, 1, "the dead demo's folder is gone");
  second.signal("SIGTERM");
  assert.equal((await second.ended()).code, 130);
  await assertNothingLeft(folder.path);
});
