/**
 * Counts how this node's calls have ended. A call that reaches no server shows nowhere else.
 *
 * A call by name can have any name, even one from a gateway's request, so the series are limited.
 */
import { errorCodes, type MetricFamily, serviceName } from "../../../../core/mod.ts";

/** The most methods with a series of their own. */
const maxMethods = 2000;
/** The same for names that no server or definition has, so that they cannot displace the others. */
const maxUnknownMethods = 100;
/** The service and method of the calls beyond these limits. */
const other = "(other)";

/** The ended calls of one method. */
export class MethodOutcomes {
  readonly service: string;
  readonly method: string;
  /** Includes the failed calls. */
  calls = 0;
  readonly errors: Map<string, number> = new Map();

  constructor(service: string, method: string) {
    this.service = service;
    this.method = method;
  }

  /** Counts an error. A code that this release does not know counts as `internal`. */
  addError(code: string): void {
    const label = Object.hasOwn(errorCodes, code) ? code : "internal";
    this.errors.set(label, (this.errors.get(label) ?? 0) + 1);
  }
}

/** A method as the target of calls. */
export interface CountedMethod {
  readonly service: string;
  readonly method: string;
  readonly route: string;
  /** Set by the method's first counted call. */
  outcomes: MethodOutcomes | undefined;
}

/** The outcomes of all methods. */
export class CallOutcomes {
  readonly #methods = new Map<string, MethodOutcomes>();
  readonly #other = new MethodOutcomes(other, other);
  #unknownMethods = 0;

  /** Returns the counts of a method, which its target keeps so that later calls need no lookup. */
  of(target: CountedMethod): MethodOutcomes {
    return target.outcomes ??= this.#methods.get(target.route) ??
      this.#add(target.service, target.method);
  }

  /** Counts a call by name that has failed because no node serves that name. */
  addUnserved(service: string, method: string, code: string): void {
    const outcomes = this.#methods.get(`${service}/${method}`) ?? this.#addUnknown(service, method);
    outcomes.calls++;
    outcomes.addError(code);
  }

  /** Returns the metrics. */
  families(node_id: string): MetricFamily[] {
    const all = (): MethodOutcomes[] =>
      [...this.#methods.values(), this.#other].filter((it) => it.calls > 0);
    return [{
      name: "mycnet_client_calls_total",
      help: "Calls of this node that have ended, by method. A call's attempts count as one.",
      type: "counter",
      read: () =>
        all().map(({ service, method, calls }) => ({
          labels: { node_id, service, method },
          value: calls,
        })),
    }, {
      name: "mycnet_client_errors_total",
      help: "Calls of this node that have failed, by method and error code.",
      type: "counter",
      read: () =>
        all().flatMap(({ service, method, errors }) =>
          Array.from(errors, ([code, value]) => ({
            labels: { node_id, service, method, code },
            value,
          }))
        ),
    }];
  }

  #add(service: string, method: string): MethodOutcomes {
    if (this.#methods.size >= maxMethods) return this.#other;
    const outcomes = new MethodOutcomes(service, method);
    this.#methods.set(`${service}/${method}`, outcomes);
    return outcomes;
  }

  #addUnknown(service: string, method: string): MethodOutcomes {
    const isName = serviceName.test(service) && serviceName.test(method);
    if (!isName || this.#unknownMethods >= maxUnknownMethods) return this.#other;
    this.#unknownMethods++;
    return this.#add(service, method);
  }
}
