import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import { join } from "node:path";
import { withEnvFiles } from "./env_files.ts";
import { cli, FakeIo, FakeRuntime } from "./fakes.ts";
import { exitCodes } from "./mod.ts";
import { tempFolder } from "../tests/harness/processes.ts";

/** Runs `mycnet node` up to its start, and returns the variables that it has by then. */
async function variablesAtStart(cwd: string, args: readonly string[]) {
  const names = ["ENV_FILE_TEST_A", "ENV_FILE_TEST_B", "ENV_FILE_TEST_C"];
  const runtime = new FakeRuntime();
  let values: unknown;
  runtime.start = () => {
    values = names.map((it) => Deno.env.get(it));
    return Promise.reject(new Error("far enough"));
  };
  try {
    const ran = await cli(["node", ...args], Object.assign(new FakeIo(), { cwd }), runtime);
    return { ...ran, values };
  } finally {
    for (const name of names) Deno.env.delete(name);
  }
}

Deno.test("a later file overrides an earlier one, and the environment overrides both", async () => {
  await using folder = await tempFolder();
  const first = "# keys\nENV_FILE_TEST_A=1\nexport ENV_FILE_TEST_B=1\nENV_FILE_TEST_C=1\n";
  await Deno.writeTextFile(join(folder.path, ".env"), first);
  // As PowerShell saves it.
  const second = Buffer.from('\ufeffENV_FILE_TEST_B="two # $words"\r\n', "utf16le");
  await Deno.writeFile(join(folder.path, "local.env"), second);
  Deno.env.set("ENV_FILE_TEST_C", "own");
  const args = ["--env-file", ".env", "--env-file=local.env", "--env-file-if-exists=none"];
  const { values } = await variablesAtStart(folder.path, args);
  assert.deepEqual(values, ["1", "two # $words", "own"]);
});

Deno.test("a missing file is a usage error before any node starts", async () => {
  for (const args of [["node"], ["node", "--supervise"], ["dev"]]) {
    const { code, err } = await cli([...args, "--env-file=.env"], new FakeIo(), new FakeRuntime());
    assert.equal(code, exitCodes.usage);
    assert.match(err, /\.env does not exist[^]*--env-file-if-exists/);
  }
});

Deno.test("the parent of nodes sees the variables, but does not pass them on", async () => {
  await using folder = await tempFolder();
  const path = join(folder.path, ".env");
  await Deno.writeTextFile(path, "ENV_FILE_TEST_D=1");
  const io = withEnvFiles(new FakeIo(), { "env-file": [path], "env-file-if-exists": [] });
  assert.equal(io.env("ENV_FILE_TEST_D"), "1");
  assert.equal(Deno.env.has("ENV_FILE_TEST_D"), false);
});
