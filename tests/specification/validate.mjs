// Checks that traces take only the steps that raft.qnt allows, and end in a safe state.
//
// Each line of the standard input is a trace, as trace.rs writes it. For each, this prints one line
// of JSON: how often each kind of step was accepted, and the step that was rejected, if any.
//
// Quint's command line could check a trace only as a literal in a module, which takes hundreds of
// times as long. So this calls Quint's evaluator, which has no stable interface: scripts/need pins
// its version.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";

const require = createRequire(new URL("../../target/tools/quint/", import.meta.url));
const quint = (path) => require(`@informalsystems/quint/dist/src/${path}`);
const { load, parse } = quint("cliCommands");
const { Builder, buildDef } = quint("runtime/impl/builder");
const { Context } = quint("runtime/impl/Context");
const { rv } = quint("runtime/impl/runtimeValue");
const { noExecutionListener } = quint("runtime/trace");

/** Returns the result of one of Quint's functions, or throws its error. */
function unwrap(either) {
  if (either.isRight()) return either.value;
  throw new Error(either.value.message ?? either.value.msg);
}

/** Returns a function that evaluates a definition of the specification with some arguments. */
async function loadSpecification() {
  const input = fileURLToPath(new URL("raft.qnt", import.meta.url));
  const { modules, table } = unwrap(await parse(unwrap(await load({ input }))));
  const builder = new Builder(table, false);
  const context = new Context(noExecutionListener, undefined, builder.varStorage);

  return (name, ...values) => {
    const definition = modules[0].declarations.find((it) => it.name === name);
    const operator = unwrap(buildDef(builder, definition)(context));
    return unwrap(operator.toArrow()(context, values));
  };
}

/** Converts JSON in the Informal Trace Format to a value of Quint. */
function toQuint(json) {
  if (typeof json === "number") return rv.mkInt(json);
  if (typeof json === "boolean") return rv.mkBool(json);
  if (Array.isArray(json)) return rv.mkList(json.map(toQuint));
  if ("#set" in json) return rv.mkSet(json["#set"].map(toQuint));
  if ("#tup" in json) return rv.mkTuple(json["#tup"].map(toQuint));
  if ("tag" in json) return rv.mkVariant(json.tag, toQuint(json.value));
  return rv.mkRecord(Object.entries(json).map(([name, value]) => [name, toQuint(value)]));
}

function validate(evaluate, { ids, founders, steps }) {
  const accepted = {};
  let cluster = evaluate("newCluster", toQuint(ids), toQuint(founders));

  for (const [number, [server, event]] of steps.entries()) {
    const verdict = evaluate("afterStep", cluster, toQuint(server), toQuint(event));
    const [tag, value] = verdict.toVariant();
    if (tag === "Forbidden") {
      const step = `step ${number} at S${server}: ${JSON.stringify(event)}`;
      return { accepted, rejected: { step, rule: value.toStr() } };
    }

    cluster = value;
    const kind = event.tag === "Send" ? event.value.message.tag : event.tag;
    accepted[kind] = (accepted[kind] ?? 0) + 1;
  }

  // An unsafe state after allowed steps would be a fault of the specification itself.
  if (evaluate("isSafe", cluster).toBool()) return { accepted };
  return { accepted, rejected: { step: "the end", rule: "the invariants hold" } };
}

const evaluate = await loadSpecification();
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(validate(evaluate, JSON.parse(line))));
}
