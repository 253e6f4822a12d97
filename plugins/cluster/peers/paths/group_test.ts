import assert from "node:assert/strict";
import { connectionPair } from "../../../../tests/doubles/connections.ts";
import { FakeNet } from "../../../../tests/doubles/network.ts";
import { SwitchableConnection } from "./switchable_connection.ts";
import { Channel } from "./channel.ts";
import { pathsConfig } from "./config.ts";
import { LinkGroup } from "./group.ts";
import { ResumableConnection } from "./resumable.ts";

Deno.test("written bytes are kept for a while after the last path channel is lost", async () => {
  const { host } = new FakeNet(1);
  const group = new LinkGroup(host, pathsConfig.parse({}));
  const { dialer, acceptor } = connectionPair(host);
  const connection = new ResumableConnection(dialer);
  for (const end of [connection, acceptor]) end.open({ data: () => {}, closed: () => {} });
  connection.guardian = group;
  const carrier = new SwitchableConnection(connectionPair(host).dialer);
  const channel = new Channel(carrier, { message: () => {}, closed: () => {} });
  group.joined(channel, 0);
  group.left(channel, false);
  for (const [ms, buffered] of [[5000, 20_000], [5000, 40_000], [6000, 0]] as const) {
    await host.advance(ms);
    group.review();
    connection.write(new Uint8Array(20_000), () => {});
    assert.equal(connection.stream.buffered, buffered);
  }
});
