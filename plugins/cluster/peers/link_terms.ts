/** Reopens the links whose handshake stated settings that a reload has changed since. */
import { isDeepStrictEqual } from "node:util";
import type { NodeDescription } from "@mycnet/protocols/identity";
import { overrideFor, type ProfileOverrides } from "@mycnet/protocols/negotiation";
import type { Link } from "./links/link.ts";
import { privateSlot } from "./links/receiver.ts";

/** This node's present settings. */
interface Settings {
  readonly self: NodeDescription;
  readonly profiles: ProfileOverrides;
}

/** The settings in one hello. */
interface Terms {
  readonly datacenter: string | undefined;
  readonly machine: string | undefined;
  readonly profiles: ProfileOverrides;
}

/** Remembers the settings with which each link was negotiated. */
export class LinkTerms {
  readonly #settings: Settings;
  readonly #terms = new WeakMap<Link, Terms>();

  constructor(settings: Settings) {
    this.#settings = settings;
  }

  /** Call this when a link starts its handshake. */
  record(link: Link): void {
    const { self: { datacenter, machine }, profiles } = this.#settings;
    this.#terms.set(link, { datacenter, machine, profiles });
  }

  /** Drains a link that is outdated. The next one is dialled as after any goodbye. */
  drainIfOutdated(link: Link): void {
    const before = this.#terms.get(link);
    if (before === undefined || link.state !== "up" && link.state !== "draining") return;
    const { self, profiles } = this.#settings;
    const ofPair = (it: ProfileOverrides) => overrideFor(it, self.type, link.peer.type);
    if (ofPair(before.profiles)?.encryption !== ofPair(profiles)?.encryption) {
      // The new profile may be stricter, so exchanges get only the drain timeout.
      void link.drain("its profile has changed");
      return;
    }
    if (!isDeepStrictEqual(ofPair(before.profiles), ofPair(profiles))) {
      void link.goodbye("recycled", "its profile has changed", false);
      return;
    }
    if (link.slot === privateSlot) return; // It is never compressed, so the WAN profile is moot.
    const isRemote = link.peer.datacenter !== self.datacenter;
    const hasOtherWan = isRemote && !isDeepStrictEqual(before.profiles.wan, profiles.wan);
    if (hasOtherWan || before.datacenter !== self.datacenter) {
      void link.goodbye("recycled", "the datacenter or the WAN profile has changed", false);
    } else if (before.machine !== self.machine) {
      void link.goodbye("recycled", "the machine has changed", false);
    }
  }
}
