// The npm packages as a user gets them: built in a clean clone, and installed in projects outside
// the repository on a machine with only Node.
import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import { cp } from "node:fs/promises";
import { join } from "node:path";
import { DatabaseSync } from "node:sqlite";
import { started, tempFolder } from "../../harness/processes.ts";
import { storedRows } from "../../harness/session_rows.ts";
import {
  configure,
  editJson,
  execStart,
  invite,
  nanoidApp,
  nodeOnlyShell,
  Shell,
  wordPlugin,
} from "./fixture.ts";
import {
  commandOf,
  emptyProject,
  hello,
  npx,
  runsANode,
  sharedBuild,
  tarballName,
} from "./npm_fixture.ts";

const denoOf = (project: string) => [join(project, "node_modules/deno/deno")];
const pidIn = (answer: string) => Number(/ xxx (\d+)/.exec(answer)![1]);

/** `mycnet new`, an npm dependency, a second node, and calls while either is killed. */
async function survivesAKill(shell: Shell, from: string, first: string) {
  await shell.run([...npx, "new", first], from);
  assert.match(
    await Deno.readTextFile(join(first, "package.json")),
    /"file:vendor\/mycnet-runtime-.*\.tgz"/,
  );
  await shell.run(["npm", "test"], first);
  await shell.run(["npm", "install", "nanoid@5"], first);
  await Deno.writeTextFile(join(first, "app.ts"), nanoidApp);
  await configure(first);
  const second = `${first}-second`;
  await cp(first, second, { recursive: true, verbatimSymlinks: true });

  await shell.run([...commandOf(first), "init", "--id", "a"], first);
  await using a = await shell.node(npx, ["app.ts"], first);
  assert.match(await invite(shell, npx, first, second, ["--id", "b"]), /^Joined/m);
  await using b = await shell.node(commandOf(second), ["app.ts"], second);
  const call = (...args: string[]) => shell.run([...commandOf(second), ...hello, ...args], second);
  const pid = pidIn(await call("--target", "a"));

  const inFlight = Array.from({ length: 2 }, () => call());
  await Promise.race(inFlight);
  Deno.kill(pid, "SIGKILL");
  for (const answer of await Promise.all(inFlight)) assert.match(answer, /from [ab] xxx/);
  assert.match(await call(), /from b xxx/);
  assert.equal((await a.ended()).success, false);
  assert.equal((await b.stop()).code, 0);
}

async function connectsAScript(shell: Shell, project: string) {
  await Deno.writeTextFile(
    join(project, "script.ts"),
    `import { connect } from "@mycnet/runtime";
    import { greeter } from "./app.ts";
    await using node = await connect();
    console.log(await node.client(greeter).hello("Ada"));`,
  );
  await using node = await shell.node(npx, ["app.ts"], project);
  const script = [...denoOf(project), "run", "--check", "--allow-all", "script.ts"];
  assert.match(await shell.run(script, project), /Hello, Ada, from a/);
  const command = [...denoOf(project), "run", "-A", "npm:@mycnet/runtime"];
  assert.match(
    await shell.run([...command, "call", "greeter/hello", '"Bo"'], project),
    /Hello, Bo/,
  );
  assert.equal((await node.stop()).code, 0);
}

Deno.test("the npm packages work in projects outside the repository", async (t) => {
  await using temp = await tempFolder();
  const at = (name: string) => join(temp.path, name);
  await using build = await sharedBuild();
  const cache = join(build.path, "deno-cache");
  const shell = new Shell({ ...(await nodeOnlyShell(temp.path)).env, DENO_DIR: cache });
  const clone = join(build.path, "clone");
  const tarball = at(tarballName);
  await cp(join(build.path, tarballName), tarball);
  const plain = await emptyProject(shell, at("plain"), tarball);
  const shop = at("my shop");

  await t.step("building leaves the clone clean, and its tasks resolve as before", async () => {
    assert.equal(await shell.run(["git", "status", "--porcelain"], clone), "");
    const resolve =
      'console.log(["zod", "@mycnet/protocols/codec"].map((it) => import.meta.resolve(it)) + "")';
    const resolved = await shell.run(["npx", "deno", "eval", resolve], clone);
    assert.match(resolved, /protocols\/codec\/mod\.ts$/);
    assert.doesNotMatch(resolved, /node_modules/);
  });

  await t.step("neither building nor installing fetches a test-only dependency", () => {
    const installed = readdirSync(join(plain, "node_modules")).filter((it) => it[0] !== ".");
    assert.deepEqual(installed.sort(), ["@deno", "@mycnet", "@opentelemetry", "deno", "zod"]);
    const [registry] = readdirSync(join(cache, "npm"));
    const cached = readdirSync(join(cache, "npm", registry));
    assert.ok(cached.includes("hono"));
    assert.deepEqual(cached.filter((it) => /playwright|axe-core|fast-check/.test(it)), []);
  });

  await t.step("installing another build over the first replaces it", async () => {
    await editJson(join(clone, "package.json"), (it) => it.description = "A later build");
    await shell.run(["npm", "pack", "--ignore-scripts", "--pack-destination", temp.path], clone);
    await shell.run(["npm", "install", tarball], plain);
    const installed = join(plain, "node_modules/@mycnet/runtime/package.json");
    assert.match(await Deno.readTextFile(installed), /A later build/);
  });

  await t.step("the tarball runs a node with its dashboard", () => runsANode(shell, plain));

  await t.step("a script connects to the project's node", () => connectsAScript(shell, plain));

  await t.step("the client and its hook load in Node, with the project's React", async () => {
    const web = await emptyProject(shell, at("web"), tarball, "react@18", "react-dom@18");
    const script = `import { client } from "@mycnet/client";
      import { useLive } from "@mycnet/client/react";
      import { createElement } from "react";
      import { renderToString } from "react-dom/server";
      const Page = () => useLive(() => client("").watch(), []).status;
      console.log(renderToString(createElement(Page)));`;
    assert.equal(await shell.run(["node", "--input-type=module", "-e", script], web), "connecting");
  });

  await t.step("every entry point type-checks and loads, with the project's zod", async () => {
    await Deno.writeTextFile(
      join(plain, "all.ts"),
      `import { createNode } from "@mycnet/runtime";
      import "@mycnet/runtime/cli";
      import "@mycnet/runtime/service";
      import "@mycnet/runtime/simulation";
      import "@mycnet/runtime/testing";
      import "@mycnet/client";
      import { decode, encode } from "@mycnet/runtime/plugin";
      import { greeter } from "./app.ts";
      await using node = await createNode({ config: false, cwd: Deno.args[0] });
      node.serve(greeter, { hello: (name) => name.toUpperCase() });
      // @ts-expect-error: the input is a string.
      const _wrong = () => node.client(greeter).hello(1);
      console.log(decode(encode(await node.client(greeter).hello("Ada"))));`,
    );
    const deno = [...denoOf(plain), "run", "--check=all", "--allow-all"];
    assert.equal(await shell.run([...deno, "all.ts", at("bin")], plain), "ADA");
    const bundled = readdirSync(join(plain, "node_modules/@mycnet/runtime/dist/npm"))
      .filter((it) => it.endsWith(".js"))
      .map((it) => Deno.readTextFileSync(join(plain, "node_modules/@mycnet/runtime/dist/npm", it)))
      .join("\n");
    for (const shared of ["zod", "@opentelemetry/api"]) {
      assert.ok(
        new RegExp(`(from |import\\()"${shared}"`).test(bundled),
        `${shared} is not imported`,
      );
      assert.ok(!new RegExp(`^// .*/${shared}/\\d`, "m").test(bundled), `${shared} is bundled`);
    }
  });

  await t.step("sessions and transactions keep their state through a restart", async () => {
    await Deno.writeTextFile(
      join(plain, "count.ts"),
      `import { createNode, defineSession } from "@mycnet/runtime";
      import { z } from "zod";
      const methods = { add: { input: z.int(), output: z.int() } };
      const state = z.object({ count: z.int(), padding: z.string() });
      const counter = defineSession("counter", { version: 1, state, methods });
      await using node = await createNode();
      // This is more than a shard buffers, so the worker thread writes it to the database.
      const create = () => ({ count: 0, padding: "x".repeat(500_000) });
      node.host(counter, { create, add: (n, { state }) => state.count += n });
      await node.session(counter, "k").add(1, { timeout: "60s" });
      const add = (tx) => tx.session(counter, "k").add(10);
      console.log(String(await node.transaction(add, { timeout: "60s" })));`,
    );
    for (const count of ["11", "22"]) {
      assert.equal(await shell.run([...denoOf(plain), "run", "-A", "count.ts"], plain), count);
    }
    using database = new DatabaseSync(join(plain, ".mycnet/nodes/a/sessions.db"));
    assert.ok((await storedRows(database)).length > 0);
  });

  await t.step(
    "on an old Node, definitions work and createNode() fails with one line",
    async () => {
      const program = `import { z } from "zod";
      Object.defineProperty(process.versions, "node", { value: "22.0.0" }); // Whichever runs this.
      const { createNode, defineService } = await import("@mycnet/runtime");
      const methods = { get: { input: z.null(), output: z.null() } };
      console.log(defineService("s", { version: 1, methods }).name);
      try { await createNode(); } catch (error) { console.log(error.stack); }`;
      const out = await shell.run(["node", "--input-type=module", "--eval", program], plain);
      assert.match(out, /^s\nError: mycnet needs Deno, or Node\.js 24 or later, [^\n]*$/);
    },
  );

  await t.step("service definitions bundle for a browser", async () => {
    const page = 'export * from "@mycnet/runtime/service";';
    await Deno.writeTextFile(join(plain, "page.ts"), page);
    await shell.run(
      [...denoOf(plain), "bundle", "--platform=browser", "-o", "page.js", "page.ts"],
      plain,
    );
    assert.ok(!/from "node:/.test(await Deno.readTextFile(join(plain, "page.js"))));
  });

  await t.step("a new project from the tarball answers through a kill -9", async () => {
    await survivesAKill(shell, plain, shop);
  });

  const mycnet = commandOf(shop);
  await Deno.writeTextFile(join(shop, "word.ts"), wordPlugin);
  await configure(shop, { word: { use: "./word.ts" } });
  const answers = async (cwd = shop) => {
    assert.equal(await shell.run([...mycnet, "call", "word/get", "null"], cwd), '"usual!"');
    return await shell.run([...mycnet, ...hello], cwd);
  };

  await t.step("the command passes on exit codes and signals", async () => {
    assert.equal((await shell.result([...mycnet, "nodes"], shop)).code, 2);
    await using node = await shell.node(mycnet, ["app.ts"], shop);
    // As Ctrl-C does: to the launcher and to Deno. That is one request, so the node drains.
    const pid = pidIn(await answers());
    node.signal("SIGINT");
    Deno.kill(pid, "SIGINT");
    assert.equal((await node.event<{ reason: string }>("stopped")).reason, "SIGINT");
    assert.equal((await node.ended()).code, 0);
  });

  for (const flags of [[], ["--supervise"], ["--watch"]]) {
    await t.step(`repeated signals end a node that is stuck in a loop ${flags}`, async () => {
      const loop = "export default () => { console.log('spins'); while (true); };";
      await Deno.writeTextFile(join(shop, "loop.js"), loop);
      await using node = shell.start([...mycnet, "node", "loop.js", ...flags], shop);
      await node.line("the loop", (it) => it === "spins" || undefined);
      const impatient = setInterval(() => node.signal("SIGINT"), 500);
      // This waits for the end of the output too, which an orphaned node would keep open.
      const { success } = await node.ended().finally(() => clearInterval(impatient));
      assert.equal(success, false);
    });
  }

  await t.step("a node stops when its launcher is killed", async () => {
    await using node = await shell.node(mycnet, ["app.ts"], shop);
    node.signal("SIGKILL");
    await node.event("stopped");
  });

  await t.step("--supervise keeps the project's imports, from any folder", async () => {
    const args = [join(shop, "app.ts"), "--supervise", "--config", join(shop, "deno.json")];
    await using node = await shell.node(mycnet, args, at("bin"));
    assert.match(await answers(), /from a xxx/);
    node.signal("SIGTERM");
    assert.equal((await node.ended()).code, 0);
  });

  await t.step("the dev task restarts the node when a file changes", async () => {
    const dev = ["npm", "run", "--silent", "dev", "--", "--json", "--exit-with-stdin"];
    await using node = shell.start(dev, shop);
    await started(node);
    await Deno.writeTextFile(join(shop, "app.ts"), nanoidApp.replace("Hello", "Welcome"));
    let starts = 0;
    await node.json("a restart", ({ event }) => event === "started" && ++starts === 2 || undefined);
    assert.match(await answers(), /Welcome, Ada, from a xxx/);
    assert.equal((await node.stop()).code, 0);
  });

  await t.step("the generated systemd unit keeps the project's imports", async () => {
    await using _first = await shell.node(mycnet, ["app.ts"], shop);
    const third = at("third");
    await cp(shop, third, {
      recursive: true,
      verbatimSymlinks: true,
      filter: (it) => !it.endsWith(".mycnet"),
    });
    const admin = new Shell({ ...shell.env, SYSTEMD_UNIT_PATH: at("units") });
    await invite(admin, npx, shop, third, ["app.ts", "--id", "c", "--service"]);
    const unit = execStart(await Deno.readTextFile(at("units/mycnet-c.service")));
    await using node = shell.start([...unit, "--json", "--exit-with-stdin"], third);
    await started(node);
    assert.match(
      await shell.run([...commandOf(third), ...hello, "--target", "c"], third),
      /from c xxx/,
    );
    await node.stop();
  });

  await t.step("the Dockerfile's commands build and run the application", async () => {
    const image = at("image");
    const ignored = (await Deno.readTextFile(join(shop, ".dockerignore"))).replaceAll("**/", "");
    await cp(shop, image, {
      recursive: true,
      filter: (it) => !ignored.split("\n").includes(it.split("/").at(-1)!),
    });
    const dockerfile = (await Deno.readTextFile(join(image, "Dockerfile"))).replaceAll("\\\n", "");
    const [build, final] = dockerfile.split(/^FROM /m).slice(1);
    for (const [, command] of build.matchAll(/^RUN (.*)$/gm)) {
      await shell.run(["sh", "-c", command.replace(/(?<=[ =])\/deno/g, at("image-deno"))], image);
    }
    const [, ...entry] = JSON.parse(/^ENTRYPOINT (.*)$/m.exec(final)![1]);
    const container = new Shell({ ...shell.env, DENO_DIR: at("image-deno-dir") });
    const program = [at("image-deno"), ...entry];
    await container.run([...program, "init", "--id", "d"], image);
    await using _node = await container.node(program, [], image);
    assert.match(await container.run([...program, ...hello], image), /from d xxx/);
  });

  await t.step("main.ts runs as one bundle, without sources or a cache", async () => {
    const alone = at("alone");
    await shell.run(["npx", "deno", "bundle", "--output", join(alone, "shop.js"), "main.ts"], shop);
    const bare = new Shell({ DENO_DIR: at("empty-cache") });
    const program = [Deno.execPath(), "run", "--cached-only", "--allow-all", "shop.js"];
    await bare.run([...program, "init", "--id", "e"], alone);
    await configure(alone);
    await using _node = await bare.node(program, [], alone);
    assert.match(await bare.run([...program, ...hello], alone), /from e xxx/);
  });

  await t.step("the compile task embeds the application, and no second Deno", async () => {
    // With this Deno in place of the compile runtime the file is built, although it cannot run.
    const compiling = new Shell({ ...shell.env, DENORT_BIN: Deno.execPath() });
    await compiling.run(["npm", "run", "compile"], shop);
    const embedded = (await Deno.stat(join(shop, "dist/my-shop"))).size -
      (await Deno.stat(Deno.execPath())).size;
    assert.ok(embedded > 2e6 && embedded < 40e6, `${embedded} bytes are embedded`);
  });

  await t.step("a global installation works outside projects, and starts new ones", async () => {
    await shell.run(["npm", "install", "--global", "--prefix", at("global"), tarball], temp.path);
    const command = at("global/bin/mycnet");
    await shell.run(["bash", join(clone, ".ci/smoke"), command], temp.path);
    await shell.run([command, "new", "fresh"], temp.path);
    await Deno.writeTextFile(at("fresh/where.js"), "console.log(Deno.execPath()); Deno.exit();");
    const deno = await shell.run([command, "node", "where.js"], at("fresh"));
    assert.match(deno, /fresh\/node_modules\//, "a project runs on its own Deno");
    assert.ok(existsSync(at(`fresh/vendor/${tarballName}`)));
    await shell.run(["npm", "test", "--", "--no-check"], at("fresh"));
  });
});
