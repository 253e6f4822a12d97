import assert from "node:assert/strict";
import { clientMetadata, clientOf } from "./gateway_call.ts";

const received = (claims) => clientOf(clientMetadata({ name: "ada", claims }))!;

Deno.test("claims keep their types, also strings that look like JSON", () => {
  const claims = {
    admin: false,
    roles: ["admin-trainee"],
    address: { city: "Paris" },
    level: -1.5e-7,
    email: null,
    role: "agent",
    id: "42",
    verified: "true",
    nickname: "[1]",
    broken: "{",
  };
  assert.deepEqual({ ...received(claims).typedClaims }, claims);
});

Deno.test("only strings can be read as text, and null is absent", () => {
  const texts = { role: "agent", verified: "true", level: "9", email: null };
  assert.deepEqual({ ...received(texts).claims }, { role: "agent", verified: "true", level: "9" });
  for (const banned of [0, 1, true, false, ["a"], { a: 1 }]) {
    const { claims } = received({ banned });
    assert.throws(() => claims.banned, /"banned" is .* client.typedClaims/);
    assert.throws(() => ({ ...claims }), TypeError);
  }
});

Deno.test("a claim that is JSON text gets its type, unless it is listed as text", () => {
  const client = clientOf({ "client": "ada", "client.admin": "false", "client.id": "007" })!;
  assert.deepEqual({ ...client.typedClaims }, { admin: false, id: "007" });
  assert.throws(() => client.claims.admin, TypeError);
});

Deno.test("a claim with toJSON arrives as its JSON value", () => {
  const date = new Date(0);
  const client = received({ date, id: { toJSON: () => "42" }, gone: { toJSON() {} } });
  assert.deepEqual({ ...client.typedClaims }, { date: date.toJSON(), id: "42" });
  assert.equal(client.claims.date, date.toJSON());
});

Deno.test("a client with a boolean claim can be written as JSON, as for an audit log", () => {
  assert.deepEqual(JSON.parse(JSON.stringify(received({ admin: false, level: "9" }))), {
    name: "ada",
    claims: { level: "9" },
    typedClaims: { admin: false, level: "9" },
  });
});
