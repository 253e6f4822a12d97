/** A process that simulates clusters of bare SWIM machines, so that its memory is theirs alone. */
import { MemberRecordPool, SwimMachine, swimPresets } from "@mycnet/protocols/swim";
import { CrashRun, detect, type RunFindings } from "../lib/detection.ts";
import { memory, peakMemory } from "../lib/memory.ts";
import { programArgument, serveCommands } from "../lib/program.ts";

const { members } = programArgument<{ readonly members: number }>();
let run: CrashRun | undefined;

/** Returns a machine that knows all members, each with 128 bytes of tags, and shares nothing. */
function loneMember(): SwimMachine {
  const shared = {
    config: swimPresets.default,
    cards: new MemberRecordPool(),
    random: Math.random,
  };
  const machines = Array.from({ length: members }, (_, at) => {
    const ip = Uint8Array.of(10, 0, at >> 8, at & 255);
    const self = { name: `m${at}`, ip, port: 7946, meta: new Uint8Array(128) };
    return new SwimMachine({ ...shared, self }, { packet() {}, open() {} }, 0);
  });
  SwimMachine.form(machines);
  return machines[0];
}

await serveCommands(members, {
  /** Times from crash to first suspicion, ms. */
  detect: (seed) => detect(members, seed as number),
  /** Begins a run. */
  begin: (argument) => {
    const { seed, quietMs } = argument as { readonly seed: number; readonly quietMs: number };
    run = new CrashRun(members, seed, quietMs);
  },
  /** Virtual ms pass. Real ms that it took. */
  advance: (ms) => {
    const beganAt = performance.now();
    run!.advance(ms as number);
    return performance.now() - beganAt;
  },
  findings: (): RunFindings => run!.findings(),
  /** The live bytes of one member. Those of a run share their records, so its peak says too little. */
  memberBytes: () => {
    run = undefined;
    const before = memory().held;
    const kept = Array.from({ length: Math.ceil(10_000 / members) }, loneMember);
    return (memory().held - before) / kept.length;
  },
  /** The most that was ever resident, bytes. */
  peak: () => peakMemory(),
});
