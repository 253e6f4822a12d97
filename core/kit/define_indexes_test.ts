import assert from "node:assert/strict";
import { z } from "zod";
import type { IndexQuery } from "../contracts/sessions.ts";
import type { Node } from "../node/node.ts";
import { anyOf } from "./any_of.ts";
import { defineSession } from "./define_session.ts";

const state = z.object({
  owner: z.string().nullable(),
  status: z.enum(["open", "closed"]),
  openedAt: z.date(),
  tags: z.array(z.string()),
  address: z.object({ city: z.string() }).optional(),
  lines: z.array(z.object({ sku: z.bigint() })),
  extra: z.record(z.string(), z.int()),
});
const parts = { version: 1, state, methods: { close: { input: z.void(), output: z.void() } } };

Deno.test("a malformed index is refused, with its name and the reason", () => {
  const define = (index: object, more = {}) => () =>
    defineSession("ticket", { ...parts, ...more, indexes: { mine: index } as never });
  for (
    const [index, message] of [
      [{ on: ["ownr"] }, /index "mine".*no field "ownr".*"owner"/],
      [{ on: ["address.town"] }, /no field "address.town"/],
      [{ on: ["owner.name"] }, /no field "owner.name"/],
      [{ on: ["address"] }, /is an object/],
      [{ on: "owner" }, /"on" must be an array/],
      [{ orderBy: "openedAt" }, /"on" is missing/],
      [{ on: [] }, /needs a field/],
      [{ on: ["owner"], orderBy: "owner" }, /twice/],
      [{ on: ["owner"], uniq: true }, /uniq.*unique/],
      [{ on: ["tags"], unique: true }, /cannot be unique/],
      [{ on: [], orderBy: "lines.sku" }, /has no order/],
      [{ on: ["owner"], orderBy: "openedAt", unique: true }, /cannot have an "orderBy"/],
    ] as const
  ) assert.throws(define(index), { code: "invalid_argument", message });
  assert.throws(
    define({ on: ["owner"], unique: true }, { durability: "memory" }),
    /durability "disk"/,
  );
  const nine = Object.fromEntries([..."abcdefghi"].map((it) => [it, { on: ["owner"] }]));
  assert.throws(
    () => defineSession("ticket", { ...parts, indexes: nine }),
    /9 indexes; the limit is 8/,
  );
  define({ on: ["address.city", "lines.sku", "extra.any"], orderBy: "openedAt" })();
});

/** The types check names, fields and values. It is never called. */
export async function checkTypes(node: Node): Promise<string | null | undefined> {
  const ticket = defineSession("ticket", {
    ...parts,
    indexes: {
      byOwner: { on: ["owner", "status"], orderBy: "openedAt" },
      byPlace: { on: ["address.city", "lines.sku", "tags"] },
    },
  });
  // @ts-expect-error The state has no such field.
  defineSession("ticket", { ...parts, indexes: { byOwner: { on: ["ownr"] } } });
  // @ts-expect-error An array has no order.
  defineSession("ticket", { ...parts, indexes: { byTag: { on: [], orderBy: "tags" } } });
  const shared = { byOwner: { on: ["owner"] } };
  const deep = z.object({
    a: z.array(z.object({ b: z.array(z.object({ c: z.record(z.string(), state) })) })),
  });
  defineSession("ticket", { ...parts, indexes: shared });
  const nested = defineSession("nested", {
    ...parts,
    state: deep,
    indexes: { x: { on: ["a.b.c.any.status"] } },
  });
  node.sessions(nested).index("x", { "a.b.c.any.status": "open" });
  const { index } = node.sessions(ticket);
  index("byPlace", { "address.city": "Rome", "lines.sku": 1n, tags: "red" });
  // @ts-expect-error There is no such index.
  index("byName", {});
  // @ts-expect-error A field is missing.
  index("byOwner", { owner: "ada" });
  // @ts-expect-error The field has no such value.
  index("byOwner", { owner: "ada", status: "lost" });
  // @ts-expect-error The range has another type.
  index("byOwner", { owner: "ada", status: "open", openedAt: { gte: 1 } });
  const query = index("byOwner", { owner: null, status: "open", openedAt: { gte: new Date() } });
  index("byOwner", { owner: anyOf(["ada", null]), status: anyOf(new Set(["open"] as const)) });
  // @ts-expect-error The field has no such value.
  index("byOwner", { owner: "ada", status: anyOf(["open", "lost"]) });
  // @ts-expect-error An array is not a condition.
  index("byOwner", { owner: ["ada"], status: "open" });
  const { items: [{ state: chosen }], total } = await query.page({ fields: ["tags"], count: true });
  chosen.tags.slice(total.valueOf());
  // @ts-expect-error The field was not chosen.
  chosen.owner;
  // @ts-expect-error The state has no such field.
  query.list({ fields: ["ownr"] });
  for await (const it of query) it.state.openedAt satisfies Date | undefined;
  query satisfies IndexQuery;
  return (await query.first())?.state.owner;
}
