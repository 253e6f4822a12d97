/** Durable sessions with timers and a subscription. Each release adds a field to their state. */
import { z } from "zod";
import { defineSession } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { Watch } from "../watch.ts";

const ids = z.array(z.string());
const diaryOf = (release: number) =>
  defineSession("diary", {
    version: release,
    stateVersion: 1,
    shards: 2,
    state: z.object({ written: ids, reminded: ids }).extend(
      Object.fromEntries(
        Array.from({ length: release }, (_, at) => [`tags${at}`, ids.optional()]),
      ) as object,
    ),
    events: ids,
    methods: {
      write: { input: z.string(), output: z.void() },
      remind: { input: z.string(), output: z.void() },
      read: { input: z.void(), output: z.object({ written: ids, reminded: ids }), readOnly: true },
    },
  });
const diary = diaryOf(1);
const keys = ["ada", "bob", "cy"];

export function diskSessions(life: Life): Workload {
  const ledger = life.ledgers.open("restore");
  const watch = new Watch(life, "the subscription", async function* (node) {
    const events = node.session(diary, keys[0]).subscribe({ after: 0 });
    let count = 0;
    for await (const { value } of events) {
      if (value.length !== ++count) life.sim.fail(`event ${count} on ${node.id} was ${value}`);
      yield value;
    }
  });
  return {
    host(node, release) {
      node.host(diaryOf(release), {
        create: () => ({ written: [], reminded: [] }),
        write(id, { state, publish, setTimer }) {
          life.startsWork(node, id);
          state.written.push(id);
          publish([...state.written]);
          setTimer(id, { method: "remind", input: id, after: "2s" });
        },
        remind: (id, { state }) => void state.reminded.push(id),
        read: (_, { state }) => state,
      });
    },
    start: (node) => watch.start(node),
    async request(node, id) {
      await node.session(diary, life.sim.random.pick(keys)).write(id);
      ledger.acknowledge(id);
    },
    async check(node) {
      const states = await Promise.all(keys.map((key) => node.session(diary, key).read()));
      return [
        ...ledger.compare(states.flatMap((it) => it.written)),
        ...ledger.compare(states.flatMap((it) => it.reminded)).map((it) => `the timer of ${it}`),
        ...watch.compare(states[0].written),
      ];
    },
  };
}
