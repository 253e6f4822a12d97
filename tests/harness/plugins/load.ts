/**
 * A plugin for nodes under test: calls `greeter/who` 100 times a second, and writes
 * into the node's log, ten times a second, what came of it and how its links do.
 * With `every` it makes calls of every other kind as well, of which none may be repeated.
 */
import {
  capability,
  definePlugin,
  peers,
  type Plugin,
  type Services,
  services,
} from "@mycnet/runtime/plugin";
import { z } from "zod";
import { greeter } from "./greeter.ts";

/** What came of the calls since the tally before. */
export interface Tally {
  /** Wall-clock time in ms. */
  readonly at: number;
  /** Calls under way. */
  readonly pending: number;
  readonly failures: readonly string[];
  /** Answers by `id@generation`. */
  readonly answers: Readonly<Record<string, number>>;
  /** The link to each node that has one: its id and health. */
  readonly links: Readonly<Record<string, { readonly id: string; readonly health: string }>>;
}

const plugin: Plugin<Services> = definePlugin({
  name: "load",
  summary: "Calls without a pause.",
  provides: capability<Services>("load"),
  needs: { services, peers },
  config: z.strictObject({ every: z.boolean().default(false) }),
  setup({ needs, host, own, config }) {
    const client = needs.services.client(greeter);
    let pending = 0;
    let failures: string[] = [];
    let answers: Record<string, number> = {};
    const track = (call: Promise<unknown>) => {
      pending++;
      call.catch((error) => failures.push(`${error.code}: ${error.message}`))
        .finally(() => pending--);
    };
    own(host.every(10, () => {
      track(client.who({}).then((from) => answers[from] = (answers[from] ?? 0) + 1));
    }));
    const count = async () => {
      const items = await Array.fromAsync(client.count({ to: 20 }));
      if (items.length !== 20) throw new Error(`a stream of 20 items had ${items.length}`);
    };
    const sum = async () => {
      const items = async function* () {
        for (let at = 0; at < 20; at++) {
          yield at;
          await host.sleep(5);
        }
      };
      const sum = await client.sum({}, items());
      if (sum !== 190) throw new Error(`items that are 190 were ${sum}`);
    };
    if (config.every) {
      own(host.every(80, () => {
        track(client.hold({ after: 50 }));
        track(count());
        track(sum());
      }));
    }
    own(host.every(100, () => {
      const links = Object.fromEntries(
        needs.peers.links().map(({ id, peer, info }) => [peer.id, { id, health: info.health }]),
      );
      const tally: Tally = { at: host.wallTime(), pending, failures, answers, links };
      host.log.info("tally", { ...tally });
      failures = [];
      answers = {};
    }));
    return needs.services;
  },
});
export default plugin;
