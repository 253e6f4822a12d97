import { transportConformance } from "../../tests/conformance/transport.ts";
import { bareIdentity, testAuthority } from "../../tests/harness/test_ca.ts";
import { freePort } from "../../tests/harness/ports.ts";
import quic from "./quic.ts";

const cluster = await testAuthority(["node-a", "node-b"]);
Deno.test.afterAll(() => cluster[Symbol.asyncDispose]());

transportConformance({
  name: "quic",
  plugin: quic,
  needs: async (id) => ({ identity: bareIdentity(await cluster.credentials(id)) }),
  nobody: () => `127.0.0.1:${freePort()}`,
  listenAt: (bindAddress) => ({ bindAddress }),
});
