import assert from "node:assert/strict";
import { Handshake } from "./handshake.ts";

const rules = { credentials: false, webSocket: { headers: ["X-Api-Key"] } };
const path = "/services/shop/follow";

function handshake(headers: Record<string, string>): Handshake {
  const all = { host: "api.example", ...headers };
  return new Handshake(new Request("https://api.example/services/", { headers: all }));
}

Deno.test("a client cannot send a header that a proxy would set, replace or remove", () => {
  const socket = handshake({ "authorization": "Bearer checked", "x-forwarded-for": "192.0.2.1" });
  const request = (headers: Record<string, string>) =>
    socket.request({ path, headers, cookies: false }, rules);
  for (const name of ["x-user", "X-Forwarded-For", "cookie", "origin", "host", "authorization"]) {
    assert.throws(() => request({ [name]: "forged" }), { code: "not_acceptable" }, name);
  }
  assert.throws(() => request({ "mycnet-timeout": "a\nb" }), { code: "invalid_argument" });
  const { headers } = request({ "x-api-key": "k", "content-length": "9" });
  const names = ["x-api-key", "x-forwarded-for", "content-length"];
  assert.deepEqual(names.map((it) => headers.get(it)), ["k", "192.0.2.1", "0"]);
});

Deno.test("cookies count only where fetch would have sent them", () => {
  const cookie = (origin: string, cookies: boolean, credentials: boolean) =>
    handshake({ origin, cookie: "user=ann" })
      .request({ path, headers: {}, cookies }, { ...rules, credentials }).headers.get("cookie");
  assert.equal(cookie("https://api.example", true, false), "user=ann");
  assert.equal(cookie("https://api.example", false, true), null);
  assert.equal(cookie("https://www.example", true, true), "user=ann");
  assert.throws(() => cookie("https://www.example", true, false), { code: "not_acceptable" });
});
