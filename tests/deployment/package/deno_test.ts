// mycnet for those who have Deno and a clone: the global command, and projects with `links`.
import assert from "node:assert/strict";
import { dirname, join } from "node:path";
import { rootPath, started, tempFolder } from "../../harness/processes.ts";
import { configure, editJson, execStart, invite, nanoidApp, Shell, wordPlugin } from "./fixture.ts";

const hello = ["call", "greeter/hello", '"Ada"'];

Deno.test("with a clone, the project decides imports however the node is started", async (t) => {
  await using temp = await tempFolder();
  const at = (name: string) => join(temp.path, name);
  const shell = new Shell({
    PATH: `${at("bin")}:${dirname(Deno.execPath())}:${Deno.env.get("PATH")}`,
    DENO_INSTALL_ROOT: temp.path,
    SYSTEMD_UNIT_PATH: at("units"),
  });
  await Deno.symlink(rootPath, at("mycnet"));
  const guide = await Deno.readTextFile(`${rootPath}docs/installation.md`);
  await shell.run(/^deno install .*$/m.exec(guide)![0].split(" "), temp.path);

  const project = at("project");
  const addApp = async (folder: string) => {
    await shell.run(["deno", "add", "npm:nanoid@5"], folder);
    await Deno.writeTextFile(join(folder, "app.ts"), nanoidApp);
    await Deno.writeTextFile(join(folder, "word.ts"), wordPlugin);
    await configure(folder, { word: { use: "./word.ts" } });
  };
  await Deno.mkdir(project);
  await shell.run(["deno", "run", "-A", "../mycnet/mod.ts", "init", "--id", "a"], project);
  await addApp(project);
  await Deno.copyFile(join(project, "deno.json"), join(project, "other.json"));

  const linked = ["deno", "run", "-A", "@mycnet/runtime"];
  const ways: Record<string, [string[], string[]]> = {
    "the global command": [["mycnet"], []],
    "the global command with --watch": [["mycnet"], ["--watch"]],
    "deno run @mycnet/runtime with --supervise": [linked, ["--supervise"]],
    "the clone's mod.ts with --supervise": [["deno", "run", "-A", "../mycnet/mod.ts"], [
      "--supervise",
    ]],
  };
  for (const [name, [mycnet, flags]] of Object.entries(ways)) {
    await t.step(name, async () => {
      await using node = await shell.node(mycnet, ["app.ts", ...flags], project);
      assert.match(await shell.run(["mycnet", ...hello], project), /from a xxx/);
      node.signal("SIGTERM");
      assert.equal((await node.ended()).code, 0);
    });
  }

  await t.step("--supervise keeps a configuration that only Deno was given", async () => {
    await editJson(join(project, "other.json"), ({ imports }) => {
      imports["nanoid"] = "data:text/javascript,export const customAlphabet = () => () => 'other';";
    });
    const mycnet = ["deno", "run", "-A", "--config=other.json", "--no-lock", "@mycnet/runtime"];
    await using node = await shell.node(mycnet, ["app.ts", "--supervise"], project);
    assert.match(await shell.run(["mycnet", ...hello], project), /from a other/);
    await node.stop();
  });

  await t.step("the clone's mod.ts says how to get the project's imports", async () => {
    const { code, err } = await shell.result(
      ["deno", "run", "-A", "../mycnet/mod.ts", "node", "app.ts"],
      project,
    );
    assert.equal(code, 2);
    assert.match(err, /nanoid[^]*`deno run -A @mycnet\/runtime`/);
  });

  await t.step("a new project passes its checks, and joins through a systemd unit", async () => {
    const second = at("second");
    await shell.run(["mycnet", "new", "second"], temp.path);
    // `deno check` covers the test's types too. tests/docs/guides_test.ts runs the test.
    for (const check of ["fmt --check", "lint", "check"]) {
      await shell.run(["deno", ...check.split(" ")], second);
    }
    await addApp(second);
    await using _first = await shell.node(["mycnet"], ["app.ts"], project);
    await invite(shell, ["mycnet"], project, second, ["app.ts", "--id", "b", "--service"]);
    const unit = execStart(await Deno.readTextFile(at("units/mycnet-b.service")));
    await using node = shell.start([...unit, "--json", "--exit-with-stdin"], second);
    await started(node);
    const call = ["deno", "task", "mycnet", ...hello, "--target", "b"];
    assert.match(await shell.run(call, second), /from b xxx/);
  });
});

const oldDeno = Deno.env.get("MYCNET_OLD_DENO");

Deno.test("an old Deno gets one line that names the version needed", {
  ignore: oldDeno === undefined && Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1",
}, async () => {
  await using temp = await tempFolder();
  const shell = new Shell();
  const line = /mycnet needs Deno 2\.9\.0 or later, and this is Deno 2\.8\.0: run `deno upgrade`\./;
  const run = (...args: string[]) => shell.result([oldDeno!, "run", "-qA", ...args], temp.path);
  for (const entry of ["mod.ts", "bin/mycnet.ts"]) {
    const { code, err } = await run(rootPath + entry, "node");
    assert.equal(code, 1);
    assert.match(err, new RegExp(`^error: ${line.source}$`));
  }
  assert.match((await run(`${rootPath}examples/hello.ts`)).err, line);
});
