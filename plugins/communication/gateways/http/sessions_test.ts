import assert from "node:assert/strict";
import { sessionKey } from "./sessions.ts";

Deno.test("a query cannot show middleware one key, and the gateway another", () => {
  const keyOf = (query: string) => sessionKey(new Request(`http://localhost/?${query}`), "room");
  assert.equal(keyOf("after=1&key=a%2Fb%3D%25"), "a/b=%");
  for (const query of ["key=a&key=b", "%6Bey=a&key=b", "key&key=b"]) {
    assert.throws(() => keyOf(query), { code: "invalid_argument" }, query);
  }
});
