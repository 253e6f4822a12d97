import assert from "node:assert/strict";
import { join } from "node:path";
import { createHost } from "../core/kernel/real_host.ts";
import { FakeIo, inFolder } from "./fakes.ts";
import { importedFiles } from "./import_graph.ts";
import { watch, watchedFiles } from "./watcher.ts";

Deno.test("after a failed start it waits for a source file to change, and for no other", () =>
  inFolder(async (folder) => {
    for (const name of ["src", "node_modules", ".mycnet"]) await Deno.mkdir(join(folder, name));
    await Deno.writeTextFile(join(folder, "deno.json"), "{}");
    const notes = new TransformStream<string, string>();
    const writer = notes.writable.getWriter();
    const reader = notes.readable.getReader();
    const next = async () => (await reader.read()).value!;
    const stop = Promise.withResolvers<void>();
    const requests = [stop.promise];
    const watching = watch({
      command: [Deno.execPath(), "eval", "Deno.exit(2)"],
      folder,
      configPaths: [],
      modules: [],
      host: createHost(),
      asked: () => requests.pop() ?? new Promise(() => {}),
      note: (text) => void writer.write(text),
    });

    assert.match(await next(), /exit code 2\)\. It restarts when a source file or its/);
    await Deno.writeTextFile(join(folder, "deno.json"), '{ "mycnet": {} }');
    for (const path of ["node_modules/a.js", ".mycnet/a.ts", "notes.md", ".a.ts", "src/a.tmp"]) {
      await Deno.writeTextFile(join(folder, path), "");
    }
    await Deno.rename(join(folder, "src/a.tmp"), join(folder, "src/a.ts")); // As editors save.
    assert.match(await next(), /src\/a\.ts changed/);
    assert.match(await next(), /exit code 2/);
    await Deno.mkdir(join(folder, "logs"));
    await Deno.mkdir(join(folder, ".next/deep"), { recursive: true });
    await Deno.writeTextFile(join(folder, ".next/deep/b.ts"), "");
    await Deno.rename(join(folder, ".next"), join(folder, "lib")); // As a checkout does.
    assert.match(await next(), /lib changed/);
    assert.match(await next(), /exit code 2/);
    await Deno.mkdir(join(folder, "fresh"));
    await Deno.writeTextFile(join(folder, "fresh/c.ts"), "");
    assert.match(await next(), /fresh(\/c\.ts)? changed/);
    assert.match(await next(), /exit code 2/);
    stop.resolve();
    assert.equal(await watching, 2);
  }));

Deno.test("what the application started ends with it", () =>
  inFolder(async (folder) => {
    using listener = Deno.listen({ hostname: "127.0.0.1", port: 0 });
    const helper = `const c = await Deno.connect({ port: ${listener.addr.port} });
      console.log("up"); await c.read(new Uint8Array(1));`;
    const app = `const args = ["eval", ${JSON.stringify(helper)}];
      const { stdout } = new Deno.Command(Deno.execPath(), { args, stdout: "piped" }).spawn();
      await stdout.getReader().read(); Deno.kill(Deno.pid, "SIGKILL");`;
    const stop = Promise.withResolvers<void>();
    const requests = [stop.promise];
    const watching = watch({
      command: [Deno.execPath(), "eval", app],
      folder,
      configPaths: [],
      modules: [],
      host: createHost(),
      asked: () => requests.pop() ?? new Promise(() => {}),
      note: () => stop.resolve(),
    });
    using connection = await listener.accept();
    await watching;
    assert.equal(await connection.read(new Uint8Array(1)), null);
  }));

for (const [name, given] of [["deno.json", undefined], ["other.json", "other.json"]] as const) {
  Deno.test(`after a failed start it restarts when the mycnet key of ${name} changes`, () =>
    inFolder(async (folder) => {
      await Deno.writeTextFile(join(folder, name), '{ "mycnet": { "nod": {} } }');
      const notes: string[] = [];
      const stop = Promise.withResolvers<void>();
      const requests = [stop.promise];
      await watch({
        ...watchedFiles(Object.assign(new FakeIo(), { cwd: folder }), undefined, given),
        command: [Deno.execPath(), "eval", "Deno.exit(1)"],
        host: createHost(),
        asked: () => requests.pop() ?? new Promise(() => {}),
        note(text) {
          notes.push(text);
          if (notes.length > 1) stop.resolve();
          else Deno.writeTextFileSync(join(folder, name), '{ "mycnet": { "node": {} } }');
        },
      });
      assert.equal(notes[1], "The configuration changed. Restarting the node.");
    }));
}

const project: Record<string, string> = {
  "deno.json":
    '{ "imports": { "#db": "./src/db.ts" }, "mycnet": { "plugins": { "own": { "use": "./own.ts" } } } }',
  "package.json": '{ "type": "module", "workspaces": ["shared"] }',
  "shared/package.json":
    '{ "name": "shared", "version": "1.0.0", "type": "module", "exports": "./mod.js" }',
  "shared/mod.js": 'import "./deep.js";',
  "shared/deep.js": "",
  "app.ts": `import "#db"; import "shared"; import type {} from "./src/types.ts";
    import prices from "./prices.json" with { type: "json" }; await import("./src/late.ts");`,
  "own.ts": "",
  "prices.json": "1",
  "src/db.ts": "",
  "src/late.ts": "",
  "src/types.ts": "",
};

for (const name of ["src/db.ts", "src/late.ts", "prices.json", "own.ts", "shared/deep.js"]) {
  Deno.test(`a running node restarts for the imported ${name}, and not for a page`, () =>
    inFolder(async (folder) => {
      const write = (path: string) =>
        Deno.writeTextFileSync(join(folder, path), project[path] ?? "");
      for (const it of ["src", "shared", "node_modules"]) await Deno.mkdir(join(folder, it));
      await Deno.symlink("../shared", join(folder, "node_modules/shared"));
      Object.keys(project).forEach(write);
      const noted = Promise.withResolvers<string>();
      const requests = [noted.promise];
      const watching = watch({
        ...watchedFiles(Object.assign(new FakeIo(), { cwd: folder }), "app.ts", undefined),
        command: ["cat"],
        host: createHost(),
        asked: () => requests.pop() ?? new Promise(() => {}),
        note: noted.resolve,
      });
      ["src/page.tsx", "src/types.ts", "app_test.ts", "other.json", name].forEach(write);
      await watching;
      assert.equal(await noted.promise, `${join(folder, name)} changed. Restarting the node.`);
    }));
}

Deno.test("any file may be imported by a program that computes a module's name", () =>
  inFolder(async (folder) => {
    await Deno.writeTextFile(join(folder, "app.ts"), 'await import("./" + Deno.args[0]);');
    const options = { modules: ["app.ts"], command: [], folder, root: folder, host: createHost() };
    assert.equal(await importedFiles(options), undefined);
  }));

Deno.test("it restarts when a file of --env-file appears", () =>
  inFolder(async (folder) => {
    const path = join(folder, ".env");
    const notes: string[] = [];
    const stop = Promise.withResolvers<void>();
    const requests = [stop.promise];
    await watch({
      command: [Deno.execPath(), "eval", "Deno.exit(0)"],
      folder,
      configPaths: [],
      modules: [],
      envPaths: [path],
      host: createHost(),
      asked: () => requests.pop() ?? new Promise(() => {}),
      note(text) {
        notes.push(text);
        if (notes.length > 1) stop.resolve();
        else Deno.writeTextFileSync(path, "KEY=1");
      },
    });
    assert.equal(notes[1], `${path} changed. Restarting the node.`);
  }));
