/**
 * Notices that this node's methods break running callers, which stops a deploy.
 *
 * A node that serves an earlier definition counts as a caller of all its methods. A node that only
 * calls publishes no schemas, so it compares them itself, and lists the broken calls in its record.
 */
import { shorten } from "@mycnet/protocols/text";
import { isDeepStrictEqual } from "node:util";
import type { MethodDescription, ServiceDescription } from "../../../../core/mod.ts";
import {
  type BrokenCall,
  maxBrokenCalls,
  maxReason,
} from "../../../shared/calls/service_record.ts";
import type { Directory } from "../directory/directory.ts";
import { isRuntimeService } from "../runtime_services.ts";
import { FieldComparison } from "./comparison.ts";
import { type CalledMethod, hostedMethod } from "./host_fields.ts";

/** The size limit of the list of called methods. */
const maxCalled = 4096;
/** The most called services that a node's maintenance report can list. */
const maxClients = 1024;

/** A node whose calls this node breaks. */
interface BrokenCaller extends BrokenCall {
  readonly node: string;
}

/** The check of one node, as a server and as a caller. */
export class MethodDeployCheck {
  /** The calls of this node that some server's newer version breaks. */
  brokenCalls: readonly BrokenCall[] = [];
  /** The services for which this node has a typed client. A deploy restarts their servers first. */
  readonly clients: Set<string> = new Set();
  readonly #directory: Directory;
  /** The typed methods that this node has called, by route. */
  readonly #called = new Map<string, CalledMethod>();
  /** As of the directory's `#revision`. */
  #brokenCallers: readonly BrokenCaller[] = [];
  #revision = -1;

  constructor(directory: Directory) {
    this.#directory = directory;
  }

  /** Notes that this node has made a typed client. */
  addClient(service: string): void {
    if (!isRuntimeService(service) && this.clients.size < maxClients) this.clients.add(service);
  }

  /** Notes that this node calls a method. */
  addCalled(target: CalledMethod): void {
    if (!target.fields!.isDeclared || this.#called.size >= maxCalled) return;
    this.#called.set(target.route, target);
  }

  /** Updates `brokenCalls`, and returns true if they have changed. */
  updateBrokenCalls(): boolean {
    const found = new Map<string, BrokenCall>();
    for (const { service, method, leastVersion, fields } of this.#called.values()) {
      for (const offer of this.#directory.serving(service)) {
        const { version } = offer;
        const hosted = version > leastVersion && hostedMethod(offer, method);
        const change = hosted && fields!.compare(hosted).breakingChange;
        if (!change) continue;
        const reason = shorten(`${method} ${change}`, maxReason);
        found.getOrInsert(`${service}/${version}`, { service, version, reason });
      }
    }
    const before = this.brokenCalls;
    this.brokenCalls = found.values().take(maxBrokenCalls).toArray();
    return !isDeepStrictEqual(before, this.brokenCalls);
  }

  /** Returns why the deploy must not go on, if it must not. */
  problem(isGone: (node: string) => boolean): string | undefined {
    if (this.#revision !== this.#directory.revision) {
      this.#revision = this.#directory.revision;
      const checked = this.#directory.own.services
        .filter((it) => !it.workflow && !isRuntimeService(it.name));
      this.#brokenCallers = [
        ...checked.flatMap((it) => this.#brokenServers(it)),
        ...this.#reportingCallers(checked),
      ];
    }
    const broken = this.#brokenCallers.find((it) => !isGone(it.node));
    if (broken === undefined) return undefined;
    const { service, version, node, reason } = broken;
    return `version ${version} of "${service}" breaks the callers on "${node}": ${reason}; ` +
      "add a field as optional, and keep an old one or list it in retiredFields";
  }

  /** Higher versions are left out, because a rollback must not be stopped. */
  #brokenServers(own: ServiceDescription): BrokenCaller[] {
    const { name: service, version } = own;
    const { generation } = this.#directory.own;
    const earlier = this.#directory.serving(service).filter((it) =>
      it.version === version ? it.generation < generation : it.version < version
    );
    // Replicas share their descriptions, so each is compared once.
    return [...Map.groupBy(earlier, (it) => it.described)].flatMap(([methods = [], offers]) => {
      const reason = methods === own.methods ? undefined : breakingChange(methods, own);
      return reason ? offers.map(({ node }) => ({ node, service, version, reason })) : [];
    });
  }

  /** A client node has no say in a server's readiness. */
  #reportingCallers(own: readonly ServiceDescription[]): BrokenCaller[] {
    return this.#directory.records()
      .filter((record) => record.type !== "hyphae")
      .flatMap(({ node, brokenCalls = [] }) => brokenCalls.map((it) => ({ ...it, node })))
      .filter((call) => own.some((it) => it.name === call.service && it.version === call.version));
  }
}

function breakingChange(
  callers: readonly MethodDescription[],
  service: ServiceDescription,
): string | undefined {
  for (const method of service.methods) {
    const called = callers.filter((it) => it.name === method.name);
    const change = new FieldComparison(called, { ...service, method }).breakingChange;
    if (change !== undefined) return `${method.name} ${change}`;
  }
  return undefined;
}
