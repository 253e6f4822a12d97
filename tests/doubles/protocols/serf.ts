/** Test helpers: a Serf machine on a fake SWIM machine that only records its calls. */
import type { SwimEvent } from "../../../protocols/swim/context.ts";
import type { Swim } from "../../../protocols/swim/machine.ts";
import type { SwimMember } from "../../../protocols/swim/table.ts";
import type { Versions } from "../../../protocols/swim/wire/messages.ts";
import { seeded } from "./common.ts";
import { type SerfConfig, serfDefaults } from "../../../protocols/serf/config.ts";
import type { SerfEvent, SerfHandler, SerfOptions } from "../../../protocols/serf/context.ts";
import { SerfMachine } from "../../../protocols/serf/machine.ts";
import { encodeTags, type Tags } from "../../../protocols/serf/wire/messages.ts";

const serfVersions: Versions = [1, 5, 2, 2, 5, 5];

/** Returns a SWIM member whose address is derived from `number`. */
export function swimMember(
  name: string,
  number: number,
  overrides: Partial<SwimMember> & { readonly tags?: Tags } = {},
): SwimMember {
  const { tags, ...rest } = overrides;
  const ip = Uint8Array.of(10, 0, 0, number);
  return {
    name,
    ip,
    address: `10.0.0.${number}:7946`,
    port: 7946,
    meta: encodeTags(tags ?? {}),
    state: "alive",
    incarnation: 1,
    versions: serfVersions,
    ...rest,
  };
}

/** A fake SWIM machine that records its calls. */
export class FakeSwim implements Swim {
  readonly sent: { readonly to: string; readonly message: Uint8Array }[] = [];
  readonly joins: string[] = [];
  readonly known: Map<string, SwimMember> = new Map();
  left = 0;
  wakes = 0;
  nextTimerMs: number | undefined = Infinity;
  self: SwimMember;

  constructor(self: SwimMember) {
    this.self = self;
    this.known.set(self.name, self);
  }

  get liveCount(): number {
    return this.known.size;
  }
  members(): SwimMember[] {
    return [...this.known.values()];
  }
  memberAt(address: string): SwimMember | undefined {
    return this.members().find((member) => member.address === address);
  }
  handleTimer(): void {}
  join(addresses: readonly string[]): void {
    this.joins.push(...addresses);
  }
  leave(): void {
    this.left++;
  }
  stop(): void {
    this.nextTimerMs = undefined;
  }
  updateMeta(meta: Uint8Array): void {
    this.self = { ...this.self, meta, incarnation: this.self.incarnation + 1 };
  }
  sendBestEffort(to: string, message: Uint8Array): boolean {
    this.sent.push({ to, message: message.slice() });
    return true;
  }
  wake(): void {
    this.wakes++;
  }
}

/** A Serf machine on a fake SWIM machine, with its events recorded. */
export class Bench {
  readonly swim: FakeSwim;
  readonly serf: SerfMachine;
  readonly told: SerfEvent[] = [];
  nowMs = 0;

  constructor(
    options: Partial<Omit<SerfOptions, "config">> & { readonly config?: Partial<SerfConfig> } = {},
    others: readonly SwimMember[] = [],
    handler: Partial<SerfHandler> = {},
  ) {
    const name = options.name ?? "self";
    this.swim = new FakeSwim(swimMember(name, 1, { tags: options.tags ?? {} }));
    this.serf = new SerfMachine(
      { name, random: seeded(1), ...options, config: { ...serfDefaults, ...options.config } },
      { ...handler, event: (event) => this.told.push(event) },
    );
    this.serf.start(this.swim, 0);
    for (const member of others) this.hear({ type: "joined", member });
    this.told.length = 0;
  }

  /** Delivers a SWIM event. */
  hear(event: SwimEvent): void {
    if (event.type === "joined") this.swim.known.set(event.member.name, event.member);
    if (event.type === "failed" || event.type === "left") this.swim.known.delete(event.member.name);
    this.serf.handleSwimEvent(event, this.nowMs);
  }

  /** Delivers a user message. */
  receive(message: Uint8Array): void {
    this.serf.delegate.notifyMsg!(message, this.nowMs);
  }

  /** Advances the clock, firing every timer that is due. */
  pass(ms: number): void {
    const end = this.nowMs + ms;
    for (let next = this.serf.nextTimerMs; next !== undefined && next <= end;) {
      this.nowMs = Math.max(this.nowMs, next);
      this.serf.handleTimer(this.nowMs);
      next = this.serf.nextTimerMs;
    }
    this.nowMs = end;
  }

  /** Takes the broadcasts that would be sent next, each once. */
  rumours(): readonly Uint8Array[] {
    return this.serf.delegate.getBroadcasts!(2, 60_000);
  }

  /** Takes the recorded events, as short strings. */
  story(): string[] {
    const lines = this.told.map((event) => {
      if ("member" in event) return `${event.member.name} ${event.type}`;
      if (event.type === "user_event") return `event ${event.name}`;
      if (event.type === "query") return `query ${event.query.name}`;
      return event.type;
    });
    this.told.length = 0;
    return lines;
  }
}
