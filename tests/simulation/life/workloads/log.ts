/** A replication log whose snapshot is as slow as that of a large state. Each primary signs it. */
import { replicationLog } from "../../../../core/contracts/replication_log.ts";
import { store } from "../../../../core/contracts/store.ts";
import type { Life } from "../life.ts";
import { failovers, type Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

const encode = (value: unknown) => new TextEncoder().encode(JSON.stringify(value));
const decode = (bytes: Uint8Array) => JSON.parse(new TextDecoder().decode(bytes));

async function* slowSnapshot(state: Uint8Array, seconds: number): AsyncGenerator<Uint8Array> {
  yield state;
  for (let second = 0; second < seconds; second++) {
    await sleep(1000);
    yield encode([]);
  }
}

export function log(life: Life): Workload {
  const ledger = life.ledgers.open();
  let terms = 0;
  let read = (): Promise<string[] | undefined> => Promise.resolve(undefined);
  const check = async () => {
    const ids = await read();
    return ids === undefined ? ["the log has no primary"] : ledger.compare(ids);
  };
  return {
    failoverMs: failovers.link,
    host(node) {
      const { disk } = life.sim.nodes.find((it) => it.name === node.id)!;
      node.with(replicationLog, (logs) =>
        logs.host({ name: "archive", shards: 1 }, () => {
          const stored = decode(disk.peek("archive") ?? encode({ sequence: 0, ids: [] }));
          const files = node.get(store);
          let ids: string[] = stored.ids;
          return {
            sequence: stored.sequence,
            apply: (entry) => void ids.push(decode(entry)),
            snapshot: () => slowSnapshot(encode(ids), life.copySeconds),
            load: (chunk) => void ids.push(...decode(chunk)),
            clear: () => void (ids = []),
            checkpoint: (sequence) => files.write("archive", encode({ sequence, ids })),
            lead(primary) {
              const id = `term-${++terms}`;
              primary.append(encode(id));
              primary.committed().then(() => {
                ledger.acknowledge(id);
                read = () => life.cluster.whileAlive(node, primary.committed().then(() => ids));
              }, () => {});
            },
          };
        }));
    },
    // The callers of a log look for its next primary themselves.
    request: () => life.eventually("the log does not answer", 5000, check),
    check,
  };
}
