import assert from "node:assert/strict";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { HandshakeTimeout } from "./handshake_timeout.ts";

Deno.test("a handshake timeout is longer for a minute after one has expired", () => {
  const host = new FakeHost();
  const timeout = new HandshakeTimeout(host);
  assert.equal(timeout.of(5000), 5000);
  timeout.expired();
  timeout.expired();
  host.spend(59_999);
  assert.equal(timeout.of(5000), 20_000);
  host.spend(1);
  assert.equal(timeout.of(5000), 5000);
});
