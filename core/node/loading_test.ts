import assert from "node:assert/strict";
import { catalog } from "../../plugins/catalog/mod.ts";
import { TestNodes } from "../../tests/doubles/node.ts";
import type { Host } from "../kernel/host.ts";
import { capability, providePlugin } from "../kernel/plugin.ts";
import { createHost } from "../kernel/real_host.ts";
import { createNodeWith } from "./create_node.ts";

/** The real host, on which timers of one length run out at once. */
function hurriedHost(lengthMs = 30_000): Host {
  const host = createHost({ log: () => {} });
  const after = host.after.bind(host);
  return Object.assign(host, {
    after: (ms: number, run: () => void) => after(ms === lengthMs ? 1 : ms, run),
  });
}

Deno.test("a plugin whose module does not end its evaluation is named", async () => {
  const release = Promise.withResolvers<void>();
  const shared = globalThis as { mycnetTestRelease?: Promise<void> };
  shared.mycnetTestRelease = release.promise;
  const folder = await Deno.makeTempDir({ prefix: "mycnet-test-" });
  try {
    await Deno.writeTextFile(`${folder}/stuck.ts`, "await globalThis.mycnetTestRelease;");
    await assert.rejects(
      createNodeWith(catalog, {
        config: false,
        cwd: folder,
        host: hurriedHost(),
        plugins: { stuck: { use: "./stuck.ts" } },
      }),
      /plugins\.stuck\.use: cannot load "\.\/stuck\.ts": the module did not load within 30000 ms/,
    );
  } finally {
    release.resolve();
    delete shared.mycnetTestRelease;
    await Deno.remove(folder, { recursive: true });
  }
});

Deno.test("a signal ends a boot whose plugin hangs, and leaves nothing running", async () => {
  const stop = new AbortController();
  let isReleased = false;
  const stuck = {
    ...providePlugin("stuck", capability("stuck"), {}),
    setup({ own }) {
      own({ [Symbol.dispose]: () => void (isReleased = true) });
      stop.abort("SIGTERM");
      return new Promise(() => {});
    },
  };
  const options = { host: hurriedHost(5000), signal: stop.signal, plugins: { stuck } };
  await assert.rejects(new TestNodes().start("a", options), (it) => it === "SIGTERM");
  assert.ok(isReleased);
});
