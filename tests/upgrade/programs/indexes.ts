/** An indexed type, and a workflow with its own shards. Import it only in a release that has them. */
import { z } from "zod";
import { defineSession, defineWorkflow, type Node } from "../../../mod.ts";
import { hostAccounts } from "./accounts.ts";

const profile = z.object({ email: z.string(), team: z.string(), rank: z.int() });

/** A user, with an ordered and a unique index. */
export const user = defineSession("user", {
  version: 1,
  shards: 4,
  state: profile,
  methods: { save: { input: profile, output: z.void() } },
  indexes: {
    byTeam: { on: ["team"], orderBy: "rank", plaintextOrder: true },
    byEmail: { on: ["email"], unique: true },
  },
});

/** Takes more steps than one stored row holds, and then waits for a signal. */
export const signup = defineWorkflow("signup", {
  version: 1,
  shards: 4,
  input: z.null(),
  output: z.array(z.string()),
  signals: { confirm: z.string() },
});

/** The steps of a run before its signal. */
export const signupSteps = 12;

/** Hosts users, accounts and signups. A run returns the programs that ran its steps. */
export async function hostUsers(node: Node, program: string): Promise<void> {
  hostAccounts(node);
  await node.host(user, {
    create: () => ({ email: "", team: "", rank: 0 }),
    save: (input, { state }) => void Object.assign(state, input),
  }).whenReady();
  await node.host(signup, async (_, run) => {
    const programs = new Set<string>();
    for (let step = 0; step < signupSteps; step++) {
      programs.add(await run.step(`step-${step}`, () => program));
    }
    return [...programs, await run.signal("confirm")];
  }).whenReady();
}
