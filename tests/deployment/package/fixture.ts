/** What the package tests share: a clean clone, a machine with only Node, and an application. */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { cp } from "node:fs/promises";
import { join } from "node:path";
import { Child, nodeArguments, rootPath, type Started, started } from "../../harness/processes.ts";

/** Installs download packages, on a machine that may be busy. */
const patienceMs = 400_000;

/** A command line, its program first. */
export type Line = readonly string[];
type Environment = Readonly<Record<string, string>>;

/** Runs commands with one environment. */
export class Shell {
  constructor(readonly env: Environment = {}) {}

  start([program, ...args]: Line, cwd: string): Child {
    // `env` looks the program up in this shell's PATH, and then becomes it.
    return new Child("/usr/bin/env", [program, ...args], { cwd, env: this.env, patienceMs });
  }

  /** Runs a command to its end. */
  async result(line: Line, cwd: string): Promise<{ code: number; out: string; err: string }> {
    await using child = this.start(line, cwd);
    const { code } = await child.ended();
    return { code, out: child.stdout.join("\n"), err: child.stderr.join("\n") };
  }

  /** Runs a command that must succeed, and returns its standard output. */
  async run(line: Line, cwd: string): Promise<string> {
    const { code, out, err } = await this.result(line, cwd);
    assert.equal(code, 0, `${line.join(" ")} in ${cwd}:\n${out}\n${err}`);
    return out;
  }

  /** Starts `mycnet node`, and waits until it runs. */
  async node(mycnet: Line, args: Line, cwd: string): Promise<Child & Pick<Started, "admin">> {
    const child = this.start([...mycnet, ...nodeArguments, ...args], cwd);
    try {
      const { admin } = await started(child);
      return Object.assign(child, { admin });
    } catch (error) {
      await child[Symbol.asyncDispose]();
      throw error;
    }
  }
}

/** A shell whose PATH has Node, git and the basic tools but no Deno, and whose Deno cache is empty. */
export async function nodeOnlyShell(folder: string): Promise<Shell> {
  const bin = join(folder, "bin");
  await Deno.mkdir(bin);
  const tools = "node npm npx git sh bash env cp rm grep mktemp mkfifo curl basename sed uname";
  for (const tool of tools.split(" ")) {
    const found = Deno.env.get("PATH")!.split(":").map((it) => join(it, tool)).find(existsSync);
    assert.ok(found, `${tool} is not installed`);
    await Deno.symlink(found, join(bin, tool));
  }
  return new Shell({
    PATH: bin,
    DENO_DIR: join(folder, "deno-cache"),
    NODE_COMPILE_CACHE: join(folder, "node-cache"),
    npm_config_audit: "false",
    npm_config_fund: "false",
    npm_config_update_notifier: "false",
  });
}

/** Commits the files of the working tree to a new repository in `into`. */
export async function cleanClone(into: string): Promise<string> {
  const shell = new Shell();
  const listed = await new Deno.Command("git", {
    args: ["ls-files", "-z", "--cached", "--others", "--exclude-standard"],
    cwd: rootPath,
  }).output();
  for (const path of new TextDecoder().decode(listed.stdout).split("\0")) {
    if (path !== "" && existsSync(rootPath + path)) await cp(rootPath + path, join(into, path));
  }
  const author = ["-c", "user.name=Test", "-c", "user.email=test@example.com"];
  await shell.run(["git", "init", "--quiet"], into);
  await shell.run(["git", "add", "--all"], into);
  await shell.run(["git", ...author, "commit", "--quiet", "--no-gpg-sign", "-m", "Test"], into);
  return into;
}

/** Changes a JSON file, which need not exist. */
// deno-lint-ignore no-explicit-any -- JSON of any shape.
export async function editJson(path: string, edit: (value: any) => void): Promise<void> {
  const value = existsSync(path) ? JSON.parse(await Deno.readTextFile(path)) : {};
  edit(value);
  await Deno.writeTextFile(path, JSON.stringify(value, null, 2));
}

/** Has a project's node listen on free ports of loopback, and run these plugins. */
export function configure(project: string, plugins: object = {}): Promise<void> {
  const anyPort = { bindAddress: "127.0.0.1:0" };
  return editJson(join(project, "deno.json"), (config) => {
    config.mycnet = {
      node: { ...config.mycnet?.node, ...anyPort },
      plugins: { ...config.mycnet?.plugins, admin: anyPort, ...plugins },
    };
  });
}

/** An application whose answers end with what the expression `suffix` gives. */
export function greeterApp(imports: string, suffix: string): string {
  return `${imports}
import { defineService, type Node } from "@mycnet/runtime";
import { z } from "zod";

export const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string(), idempotent: true } },
});

export default function app(node: Node): void {
  node.serve(greeter, { hello: (name) => \`Hello, \${name}, from \${node.id} \${${suffix}}\` });
}
`;
}

/** The same with an npm dependency, and the process id in each answer. */
export const nanoidApp: string = greeterApp(
  'import { customAlphabet } from "nanoid";',
  'customAlphabet("x", 3)() + " " + Deno.pid',
);

/** A plugin that imports the npm dependency, and serves `word/get` with its configured word. */
export const wordPlugin = `
import { capability, definePlugin, defineService, services } from "@mycnet/runtime/plugin";
import { customAlphabet } from "nanoid";
import { z } from "zod";

const word = defineService("word", {
  version: 1,
  methods: { get: { input: z.null(), output: z.string() } },
});

export default definePlugin({
  name: "word",
  summary: "Serves a word.",
  provides: capability<object>("word"),
  needs: { services },
  config: z.strictObject({ word: z.string().default("usual") }),
  setup({ config, needs, own }) {
    own(needs.services.serve(word, { get: () => config.word + customAlphabet("!", 1)() }));
    return {};
  },
});
`;

/** Has the node of the project `from` invite one in `to`, which joins as `id`. */
export async function invite(shell: Shell, mycnet: Line, from: string, to: string, args: Line) {
  const { token } = JSON.parse(await shell.run([...mycnet, "invite", "--json"], from));
  return await shell.run([...mycnet, "join", token, ...args], to);
}

/** The command line of a systemd unit. */
export function execStart(unit: string): string[] {
  return Array.from(/^ExecStart=(.*)$/m.exec(unit)![1].matchAll(/"([^"]*)"/g), ([, word]) => word);
}
