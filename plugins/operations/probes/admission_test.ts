import assert from "node:assert/strict";
import { judge, type Observation } from "./admission.ts";

const full = (...ids: string[]) => ids.map((id) => ({ id, type: "sclerotia" }));
const group = (voters: string, spare: number) => ({
  raft: { leader: "b", voters: [...voters], learners: [], spare, term: 1 },
});
const healthy: Observation = {
  self: "a",
  isFull: true,
  runsRaft: true,
  linked: full("b", "c"),
  ...group("abc", 1),
  blocker: undefined,
  deployProblem: undefined,
  noneIsReady: false,
  isOverdue: false,
};
const lost = { raft: undefined, isOverdue: true };
const worker = { isFull: false, runsRaft: false, raft: undefined };

const cases: [name: string, seen: Partial<Observation>, verdict: string][] = [
  ["a voter that has caught up", {}, "admitted"],
  ["a voter that is behind", group("abc", 0), "the Raft voters to catch up"],
  ["a voter while another is down", { ...group("abc", 0), linked: full("b") }, "admitted"],
  [
    "a node that lost its volume",
    { ...group("bc", 0), isOverdue: true },
    "a vote in the Raft group",
  ],
  ["a learner at the first start", group("b", 0), "a vote in the Raft group"],
  ["a learner that one voter does not need", { ...group("b", 0), isOverdue: true }, "admitted"],
  ["a fourth node", { ...group("bcd", 1), linked: full("b", "c", "d") }, "admitted"],
  ["a node whose sessions are behind", { blocker: "to sync" }, "this node to sync"],
  ["a node whose code does not fit the data", { deployProblem: "shards" }, "a fix: shards"],
  ["a node during an election", { raft: undefined }, "a Raft leader"],
  ["a node whose peers have no quorum either", lost, "provisional"],
  ["a node that reaches none of its ready peers", { ...lost, linked: [] }, "a Raft leader"],
  ["a node whose peers are all down", { ...lost, linked: [], noneIsReady: true }, "provisional"],
  ["a worker with a link", worker, "admitted"],
  ["a worker without a link", { ...worker, linked: [] }, "a link to another node"],
];

for (const [name, seen, expected] of cases) {
  Deno.test(`${name}: ${expected}`, () => {
    const verdict = judge({ ...healthy, ...seen });
    assert.equal(typeof verdict === "string" ? verdict : verdict.waitingFor, expected);
  });
}
