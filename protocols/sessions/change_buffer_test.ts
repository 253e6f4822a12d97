import assert from "node:assert/strict";
import { seeded } from "../../tests/doubles/protocols/common.ts";
import { ChangeBuffer, encodeChange, ReceiptTable } from "./mod.ts";

Deno.test("merged entries have the effect of applying each one", () => {
  for (let seed = 1; seed <= 30; seed++) {
    const random = seeded(seed);
    const below = (limit: number) => Math.floor(random() * limit);
    const buffer = new ChangeBuffer(2000);
    const [each, merged] = [0, 1].map(() => ({ rows: new Map(), receipts: new ReceiptTable() }));
    const apply = (to, rows, receipts) => {
      for (const row of rows) to.rows.set(row.key, row);
      for (const receipt of receipts) to.receipts.add(receipt);
    };
    const merge = () => {
      const { rows, receipts } = buffer.take();
      apply(merged, rows, receipts);
    };
    for (let step = 10; step < 200; step++) {
      const rows = Array.from({ length: below(4) }, () => {
        const value = random() < 0.2 ? undefined : new Uint8Array(below(200)).fill(step);
        return { key: `ké${below(8)}`, value, due: value ? below(3) : 0 };
      });
      const receipt = random() < 0.2 ? undefined : {
        client: `c${below(3)}`,
        sequence: step,
        acknowledged: step - below(10),
        expires: 1,
        result: Uint8Array.of(step),
      };
      apply(each, rows, receipt ? [receipt] : []);
      const entry = encodeChange({ time: 0, rows, receipt });
      while (!buffer.add(entry)) merge();
    }
    merge();
    assert.deepEqual(merged.rows, each.rows);
    for (let call = 0; call < 600; call++) {
      const find = ({ receipts }) => receipts.find(`c${call % 3}`, Math.floor(call / 3));
      assert.deepEqual(find(merged), find(each));
    }
  }
});

Deno.test("an entry of a newer format is refused when it arrives", () => {
  assert.throws(() => new ChangeBuffer(100).add(Uint8Array.of(2, 0)), /has version 2/);
});
