// The README's commands and files as they are printed, in both kinds of project.
import assert from "node:assert/strict";
import { basename, join } from "node:path";
import { parse as parseJsonc } from "jsonc-parser";
import { nodeArguments, rootPath, started, tempFolder } from "../../harness/processes.ts";
import { editJson, Shell } from "./fixture.ts";
import { sharedBuild, tarballName } from "./npm_fixture.ts";

const readme = Deno.readTextFileSync(`${rootPath}README.md`);
const walkThrough = readme.slice(
  readme.indexOf("## Three nodes"),
  readme.indexOf("## Performance"),
);

/** A reader's terminal. It changes only addresses, so that no node takes a fixed port. */
class Reader implements AsyncDisposable {
  readonly outputs = new Map<string, string>();
  readonly #nodes = new AsyncDisposableStack();
  #seed: string | undefined;

  constructor(readonly shell: Shell, public cwd: string) {}

  async type(command: string): Promise<void> {
    const [program, first, ...rest] = command.split(" ");
    if (program === "cd") return void (this.cwd = join(this.cwd, first));
    if (program === "mycnet" && first === "node") {
      const args = rest.map((it) => it === "127.0.0.1:7000" ? this.#seed : it);
      const node = this.#nodes.use(
        this.shell.start([program, ...nodeArguments, ...args], this.cwd),
      );
      const { addresses } = await started(node);
      this.#seed ??= addresses.find((it) => it.startsWith("tls:"));
      return;
    }
    this.outputs.set(command, await this.shell.run(["sh", "-c", command], this.cwd));
  }

  /** Does what the text before a code block says, and then what the block says. */
  async follow(text: string, language: string, code: string): Promise<void> {
    if (language === "jsonc") {
      const { mycnet } = parseJsonc(`{${code}}`);
      return await editJson(join(this.cwd, "deno.json"), (config) => config.mycnet = mycnet);
    }
    if (language === "sh") {
      const commands = code.replace(/ +#.*/g, "").trim().split(/\n| && /);
      // The test has installed the command already.
      for (const it of commands) if (!it.startsWith("deno install")) await this.type(it);
      return;
    }
    const [, name] = [...text.matchAll(/as\s+`(\w+\.ts)`/g)].at(-1);
    await Deno.writeTextFile(join(this.cwd, name), code);
    const command = /and run\s+`([^`]+)`:\s*$/.exec(text)?.[1];
    if (command !== undefined) await this.type(command);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#nodes.disposeAsync();
  }
}

const installers = {
  "linked to a clone": (shell: Shell, prefix: string) =>
    shell.run(["deno", "install", "--global", "-A", "--root", prefix, "bin/mycnet.ts"], rootPath),
  "with npm": async (shell: Shell, prefix: string) => {
    await using build = await sharedBuild();
    const tarball = join(build.path, tarballName);
    await shell.run(["npm", "install", "--global", "--prefix", prefix, tarball], prefix);
  },
};

for (const [kind, install] of Object.entries(installers)) {
  Deno.test(`the README works in a project ${kind}`, async () => {
    await using temp = await tempFolder();
    const bin = join(temp.path, "bin");
    await Deno.mkdir(bin);
    await Deno.symlink(Deno.execPath(), join(bin, "deno"));
    const overlay = join(temp.path, "overlay.json");
    const anyPort = { bindAddress: "127.0.0.1:0" };
    await editJson(overlay, (it) => it.mycnet = { node: anyPort, plugins: { admin: anyPort } });
    const PATH = `${bin}:${Deno.env.get("PATH")}`;
    const shell = new Shell({ PATH, MYCNET_CONFIG_OVERLAY: overlay });
    await install(shell, temp.path);

    await using reader = new Reader(shell, bin);
    let before = "";
    for (
      const [, text, language, code] of walkThrough.matchAll(/(.*?)```(\w+)[^\n]*\n(.*?)```/gs)
    ) {
      before += text;
      await reader.follow(before, language, code);
    }
    assert.match(reader.outputs.get("deno task test"), /\b\d+ passed \| 0 failed/);
    assert.match(reader.outputs.get(`mycnet call greeter/hello '"Ada"' --node a`), /Hello, Ada/);
    assert.equal(basename(reader.cwd), "bank");
    assert.equal(reader.outputs.get("deno run -A bank.ts"), "7");
    await reader.type("deno run -A bank.ts");
    assert.equal(reader.outputs.get("deno run -A bank.ts"), "14");
  });
}
