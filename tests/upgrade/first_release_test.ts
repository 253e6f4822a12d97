// A cluster that release 1 created has no Raft group.
import assert from "node:assert/strict";
import { runMycnet } from "../harness/cluster_cli.ts";
import { clusterTest } from "../harness/leaks.ts";
import { nodeArguments, rootPath, startDeno, started, tempFolder } from "../harness/processes.ts";
import { Runtime } from "./runtimes.ts";
import { waitFor } from "../harness/wait.ts";

clusterTest(
  "a cluster of release 1 says that it lacks a Raft group, until it has one",
  async () => {
    await using release = await Runtime.of(1);
    await using folder = await tempFolder();
    const [old, current] = [`${release.path}mod.ts`, `${rootPath}mod.ts`];
    const start = (entry: string, ...args: string[]) =>
      startDeno(["run", "-qA", entry, ...args], { cwd: folder.path });
    const run = async (line: string) => {
      const { code, stdout, stderr } = await runMycnet(line.split(" "), folder.path);
      return { code, text: [...stdout, ...stderr].join("\n") };
    };
    const succeeds = async (line: string) => {
      const { code, text } = await run(line);
      assert.equal(code, 0, `mycnet ${line}: ${text}`);
    };
    const node = (id: string, ...args: string[]) =>
      start(
        current,
        ...nodeArguments,
        "--id",
        id,
        "--bind=127.0.0.1:0",
        "--admin=127.0.0.1:0",
        ...args,
      );
    const healthOfA = (wanted: (text: string) => boolean) =>
      waitFor(
        "the health of a",
        async () => (await run("status --node a --json")).text,
        wanted,
      );
    await using init = start(old, "init", "--nodes", "a,b");
    assert.equal((await init.ended()).code, 0);

    await using a = node("a");
    const seed = `--seed=${(await started(a)).addresses[0]}`;
    await using b = node("b", seed);
    await started(b);
    const text = await healthOfA((it) => it.includes("`mycnet coordination bootstrap --yes`"));
    assert.doesNotMatch(text, /service calls to and from/);

    assert.equal((await run("coordination bootstrap --node a")).code, 2);
    await succeeds("coordination bootstrap --yes --node a");
    await succeeds("store set settings limit 5 --primary --node b");
    await healthOfA((it) => !it.includes("no Raft group"));
    for (const id of ["a", "b"]) {
      const again = await run(`coordination bootstrap --yes --node ${id}`);
      assert.match(again.text, /already has a Raft group/);
    }

    // A restore on b replaces the group that a leads. Once it has returned, only the new one answers.
    await succeeds("coordination backup all.backup --node a");
    await succeeds("store set settings limit 6 --node b");
    await succeeds("coordination restore all.backup --yes --node b");
    for (const id of ["b", "a"]) {
      assert.equal((await run(`store get settings limit --node ${id}`)).text, "5");
    }
  },
);
