// Sessions that lack an index's ordered field.
import assert from "node:assert/strict";
import { scenario } from "../harness.ts";
import { byOwner, item, Items, once } from "./fixture.ts";

const ada = { owner: "ada" };
const indexes = { byOwner, byRank: { on: [], orderBy: "rank" } };

scenario(
  "a session without the ordered field comes last, and is in no range",
  once,
  async (sim) => {
    const items = await Items.start(sim, "a", item(indexes));
    await items.set("absent", ada);
    await items.set("absent too", ada);
    await items.set("null", { ...ada, rank: null });
    await items.set("number", { ...ada, rank: 1 });
    await items.set("text", { ...ada, rank: "\u{10ffff}" });
    await items.set("no owner", {});
    const all = ["null", "number", "text", "absent", "absent too"];
    assert.deepEqual(await items.keys("byOwner", ada, { limit: 1 }), all);
    assert.deepEqual(
      await items.keys("byOwner", ada, { limit: 1, order: "desc" }),
      all.toReversed(),
    );
    assert.deepEqual(await items.keys("byOwner", { ...ada, rank: { gte: "" } }), ["text"]);
    assert.deepEqual(await items.keys("byOwner", { ...ada, rank: { lt: 9 } }), ["number"]);
    assert.deepEqual(await items.keys("byRank", {}), all.slice(0, 3));

    await items.set("absent", { rank: 0 });
    await items.session("absent too").remove();
    assert.deepEqual(await items.keys("byOwner", ada), ["null", "absent", "number", "text"]);
    assert.deepEqual(await items.check("byOwner"), []);
  },
);
