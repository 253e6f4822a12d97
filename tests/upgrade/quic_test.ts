// Release 3 knows neither the listener's greeting nor call links.
import assert from "node:assert/strict";
import { testAuthority } from "../harness/test_ca.ts";
import { Runtime } from "./runtimes.ts";

for (const role of ["dials", "listens"]) {
  Deno.test(`calls pass both ways over QUIC, without call links, if release 3 ${role}`, async () => {
    await using release = await Runtime.of(3);
    await using authority = await testAuthority(["a", "b"]);
    const { stateDir } = authority;
    const [ofA, ofB] = role === "dials" ? [Runtime.current, release] : [release, Runtime.current];
    await using a = ofA.start("quic_node.ts", [stateDir, "a", "b"]);
    const { address } = await a.event("ready");
    await using b = ofB.start("quic_node.ts", [stateDir, "b", "a", String(address)]);
    await b.event("ready");
    for (const node of [b, a]) {
      await node.type("called");
      assert.deepEqual((await node.event("called")).links, ["quic", "quic"]);
    }
  });
}
