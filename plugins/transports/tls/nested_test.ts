import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { bareIdentity, testAuthority } from "../../../tests/harness/test_ca.ts";
import { clusterTest } from "../../../tests/harness/leaks.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { startPlugin } from "../../../tests/harness/start_plugin.ts";
import type { Transport } from "../../../core/contracts/transport.ts";
import { Tunnel } from "../relay/tunnel.ts";
import tls from "../tls.ts";

const host = createHost({ log: () => {} });

/** Two tunnels joined end to end. Each item takes one turn of the event loop. */
function tunnels(): [Tunnel, Tunnel] {
  const end = (other: () => Tunnel) => {
    const exchange = {
      item(bytes: Uint8Array) {
        const copy = bytes.slice();
        void host.barrier().then(() => other().events.item(copy));
        return true;
      },
      end() {},
      grant() {},
      reset() {},
    };
    const addresses = { localAddress: "a@r", remoteAddress: "b@r", via: "r" };
    return new Tunnel({
      host,
      transport: "relay",
      ...addresses,
      exchange: () => exchange,
    });
  };
  const ends: [Tunnel, Tunnel] = [end(() => ends[1]), end(() => ends[0])];
  return ends;
}

// An error event without a listener would fail this test, as it would end a node's process.
clusterTest("a tunnel may break at any point of the TLS handshake inside it", async () => {
  await using authority = await testAuthority(["a"]);
  const { stateDir } = authority;
  await using transport = await startPlugin<Transport>(tls, {
    needs: {
      settings: testSettings({ id: "a", stateDir, baseDir: stateDir }),
      identity: bareIdentity(await authority.credentials("a")),
    },
  });
  const outcomes = new Set<string>();
  for (let turns = 0; !outcomes.has("fulfilled,fulfilled"); turns++) {
    assert.ok(turns < 200, "the handshake never completes");
    for (const aborts of [true, false]) {
      const ends = tunnels();
      const abort = new AbortController();
      const securing = Promise.allSettled(
        (["dialer", "acceptor"] as const).map((role, at) =>
          transport.value.secure!(ends[at], { role, signal: abort.signal, timeoutMs: 60_000 })
        ),
      );
      for (let turn = 0; turn < turns; turn++) await host.barrier();
      for (const end of ends) end.fail("cancelled", "the relay hung up");
      if (aborts) abort.abort();
      const results = await securing;
      await host.barrier();
      for (const it of results) if (it.status === "fulfilled") it.value.destroy();
      outcomes.add(results.map(({ status }) => status).join());
    }
  }
  assert.ok(outcomes.has("rejected,rejected"));
});
