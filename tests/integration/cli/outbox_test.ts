// `mycnet outbox` over whole nodes.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineMessage } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { tempFolder } from "../../harness/processes.ts";

const order = defineMessage("custom.order", z.object({ sku: z.string(), count: z.number() }));
/** As its sender had it last week. */
const oldOrder = defineMessage("custom.order", z.object({ sku: z.string(), count: z.string() }));
const guaranteed = { reliability: "guaranteed" } as const;
const token = "0123456789abcdef-outbox";

clusterTest(
  "what cannot be handled is shown with the reason, tried again, and deleted",
  async () => {
    // Where the endpoints listen is noted there.
    await using folder = await tempFolder();
    const admin = { bindAddress: "127.0.0.1:0", token };
    await using cluster = await createTestCluster(2, {
      node: (index) => ({
        node: { stateDir: folder.path },
        plugins: { admin, databases: { folder: `${folder.path}/${index}` } },
      }),
    });
    const [shop, billing] = cluster.nodes;
    const ask = async (...args: string[]) => {
      const io = new FakeIo();
      const { code, out, err } = await cli(
        ["outbox", ...args, "--admin", billing.adminAddress!, "--token", token],
        io,
      );
      return { code, text: out + err };
    };
    assert.match((await ask()).text, /No guaranteed messages are pending/);
    const last = Promise.withResolvers<void>();
    const skus: string[] = [];
    const handling = billing.handle(order, ({ sku }) => {
      skus.push(sku);
      if (sku === "last") last.resolve();
    });
    await shop.send(billing.id, oldOrder, { sku: "old", count: "1" }, guaranteed);
    await shop.send(billing.id, order, { sku: "last", count: 1 }, guaranteed);
    await last.promise;
    const shown = await ask();
    assert.equal(shown.code, exitCodes.ok);
    assert.match(
      shown.text,
      /1 +custom\.order +from node-1 +invalid: "custom\.order" is invalid: count/,
    );
    const failed = await ask("retry", "all");
    assert.equal(failed.code, exitCodes.failed);
    assert.match(failed.text, /1: "custom\.order" is invalid[^]*0 of 1 succeeded/);
    await handling[Symbol.asyncDispose]();
    billing.handle(oldOrder, ({ sku }) => void skus.push(sku));
    assert.equal((await ask("retry", "1")).code, exitCodes.ok);
    assert.deepEqual(skus, ["last", "old"]);
    assert.match((await ask("delete", "all")).text, /0 messages deleted/);
    assert.match((await ask("drop", "node-1")).text, /0 messages deleted/);
    for (const args of [["burn"], ["retry"], ["delete", "x"], ["drop"]]) {
      assert.equal((await ask(...args)).code, exitCodes.usage, args.join(" "));
    }
  },
);
