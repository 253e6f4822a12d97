/** The application's authenticators, whose requests wait while a plugin that they need restarts. */
import { type Authenticate, type Host, type Owner, setOwner } from "../../../../core/mod.ts";
import {
  pluginRestarting,
  type ReloadGate,
  ReloadGates,
} from "../../../shared/node/reload_gate.ts";
import { authenticationMs } from "./authenticators.ts";

/** The place of one function. The next instance of a restarted plugin takes it over. */
interface Place {
  authenticate: Authenticate;
  readonly gate: ReloadGate;
  readonly gated: Authenticate;
}

/** The functions that were passed to `use`. */
export class OwnAuthenticators {
  /** What the gateway calls, in order. */
  readonly functions = new Set<Authenticate>();
  readonly #places = new Set<Place>();
  readonly #gates: ReloadGates;

  constructor(host: Host) {
    this.#gates = new ReloadGates(host, "requests");
  }

  /** Adds a function, until the result is disposed of. */
  use(authenticate: Authenticate): Disposable {
    const vacant = this.#places.values().find((it) => it.gate.isVacant);
    const place = vacant ?? this.#add(authenticate);
    const { gate, gated } = place;
    place.authenticate = authenticate;
    gate.isVacant = false;
    const registration = new DisposableStack();
    registration.defer(() =>
      gate.vacate(() => {
        this.#places.delete(place);
        this.functions.delete(gated);
      })
    );
    const ownedBy = ({ id }: Owner): void => gate.addOwner(id);
    return Object.assign({ [Symbol.dispose]: () => registration.dispose() }, {
      [setOwner]: ownedBy,
    });
  }

  #add(authenticate: Authenticate): Place {
    const gate = this.#gates.create();
    const gated: Authenticate = async (request) => {
      if (gate.isClosed) await gate.opened({ leftMs: authenticationMs });
      if (gate.isMissingPlugin) throw pluginRestarting("the request");
      return gate.isVacant ? undefined : await gate.run(() => place.authenticate(request));
    };
    const place: Place = { authenticate, gate, gated };
    this.#places.add(place);
    this.functions.add(gated);
    return place;
  }
}
