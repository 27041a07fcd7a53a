// These types describe what the page and an engine say to each other. Every engine takes one JSON
// request, and gives one JSON answer.
//
// Times are milliseconds since the start of the run. The virtual clock ticks in whole milliseconds; the page
// interpolates between frames. A server is its number. Every string may come from a stranger: show it as text.

export type Time = number;
export type ServerId = number;

/** What `connect()` of `engines/index.js` returns. Requests are answered in order. */
export interface Engine {
  /** Rejects only if the engine cannot be reached; a refusal is an answer with an `error`. */
  ask(request: Request): Promise<Answer>;
}

export type Request =
  /** Answers with `hello`. It is the first request. */
  | { op: "hello" }
  /**
   * Begins another run, and goes to `at` (default 0; a lesson: the end of its set-up). Its source is a scenario's
   * `text` (a link, a dropped file, a lesson that was handed in), an `example` or a `lesson`. With none of them it is
   * the file that `jangada web` was given, or five servers with the Raft of the paper and this `seed`.
   * The tape is complete at once: it has what lies ahead, too. After an error the run before it goes on.
   */
  | { op: "open"; text?: string; example?: string; lesson?: string; seed?: number; at?: Time }
  /**
   * Carries out a line, as the prompt of `jangada --virtual` does; in the past, an order forks. Time passes until
   * the line is done, unless `wait` is false: then only its first moment passes, and the next order interrupts it.
   * `& append ...` is never waited for, nor interrupted. `columns` is the width for tables.
   */
  | { op: "run"; line: string; wait?: boolean; columns?: number }
  /** Goes to a moment, in the past or the future. */
  | { op: "goto"; at: Time }
  /** As `goto`, for playing: the answer has the output and the `happenings` of the time between. It stops at a new violation. */
  | { op: "play"; to: Time }
  /** Goes to the next or the previous moment at which a message arrives, or at which there is a `notable` happening. */
  | { op: "step"; by: "message" | "event"; back?: boolean }
  /**
   * Goes to the beginning or the `end` of one of the tape's `captions`. Until time passes beyond that end, no line of a
   * later stop runs, even if it has the same moment. Orders that were typed since the scenario was opened are dropped.
   */
  | { op: "stop"; stop: number; end?: boolean }
  /** Adds the lesson of a teacher, in place of one with its name, and answers with `hello`. */
  | ({ op: "add_lesson" } & LessonFile)
  /** Has the lesson under way take the prediction or the solution of an earlier `script`. */
  | { op: "recall"; work: string }
  /** Answers with the present frame and the tape. A real cluster is polled with it. */
  | { op: "frame" }
  /** Answers with `why`. The question is a line, such as those in `questions`. */
  | { op: "why"; question: string }
  /** Answers with `script`. */
  | { op: "script" }
  /** Answers with `files`: what this server has applied. Looking does not change the run. */
  | { op: "files"; server: ServerId }
  /** Answers with `completion`, for the word at the end of `line`. */
  | { op: "complete"; line: string }
  /** Answers with `help`: for a keyword or a word of the glossary, or the overview. */
  | { op: "help"; topic?: string };

export interface Answer {
  /** Why the request was refused or its line failed. It may have several lines. There may be a `frame` all the same. */
  error?: string;
  /** What the console would have printed. */
  output?: Output[];
  /** After `open`, `run`, `goto`, `play`, `step` and `frame`. */
  frame?: Frame;
  /** With a frame, if it has changed since it was last sent; always after `open` and `frame`. */
  tape?: Tape;
  /** After `run`, `play` and a `step` forwards: what has happened since the frame before, at most the last 200. After `stop`: since the start. */
  happenings?: Happening[];
  hello?: Hello;
  /** Also after a `run` of a question. */
  why?: Why;
  script?: Script;
  files?: Files;
  completion?: { start: number; candidates: string[] };
  help?: string;
}

export interface Output {
  /** `notice`: an event; `step`: a line of the scenario, as it begins; `error`: a recorded line has failed. */
  kind: "result" | "notice" | "step" | "error";
  /** One or more lines, without colours; tables need a font of fixed width. */
  text: string;
}

export interface Hello {
  /**
   * `sandbox`: everything works. `cluster`: real servers, now; it answers `frame`, `files`, `why` and `help`, and
   * `run` of lines that only look. `recording`: a black box; it answers `goto`, `play`, `step`, `frame`, `why` and `help`.
   * These two answer `open` with the first frame, whatever its source.
   */
  engine: "sandbox" | "cluster" | "recording";
  version: string;
  /** What `jangada web` was given: a file, a URL or directories. */
  subject: string | null;
  examples: { name: string; title: string }[];
  /** In the order of the paper. Each opens as an `example`. */
  talks: { name: string; title: string }[];
  lessons: Lesson[];
  /** Figure 2, in its order. */
  rules: Rule[];
  /** The longest scenario in bytes, and the longest run. */
  limits: { scriptBytes: number; time: Time };
  /** Whether the servers of the sandbox run a student's program. */
  exercise: boolean;
}

export interface Rule {
  id: string;
  /** The box of the figure: `RequestVote`, `AppendEntries`, `All servers`, `Followers`, `Candidates`, `Leaders`; or `Beyond figure 2`. */
  box: string;
  text: string;
  /** Of the paper, such as `5.2`. */
  section: string;
}

export interface Frame {
  now: Time;
  /** How far the run is recorded: the end of the tape. */
  end: Time;
  /** Lines of the trace so far and their hash, as in `1234:9f86d081884c7d65`; equal runs have equal ones. */
  fingerprint: string | null;
  /** How many of the tape's `orders` have begun, and whether the last of them is still running. */
  begun: number;
  busy: boolean;
  servers: Server[];
  /** The leader of the latest term that has one. */
  leader: ServerId | null;
  /** As the leader knows them. During a joint consensus, `old` has the voters that are being replaced by `voters`. */
  members: { voters: ServerId[]; old: ServerId[] | null; learners: ServerId[] };
  /** Directed; only those that do not pass everything on at once. */
  links: Link[];
  /** The orders in force that apply to future messages, such as `drop every entries`. */
  interceptions: string[];
  /** Those on their way or held, and those that arrived or were lost in the last 100 ms; at most 400. */
  messages: Message[];
  /** The latest 20 file commands, oldest first. */
  calls: Call[];
  /** Those that the clients of a sandbox have asked for, by name. */
  locks: Lock[];
  /** The latest happening, and the latest notable one: the sentence to show. */
  latest: Happening | null;
  headline: Happening | null;
  /** The five properties of figure 3, and a sixth lamp for all others that are checked. Empty if nothing is checked. */
  lamps: Lamp[];
  /** What can be asked now, for the "Why?" of a server, an entry or a vote. */
  questions: Question[];
  lesson: Attempt | null;
  /** The latest 200 lines of debug output of a student's program, oldest first. */
  printed: { at: Time; server: ServerId; text: string }[];
}

export type Role = "follower" | "pre-candidate" | "candidate" | "leader";

export interface Server {
  id: ServerId;
  condition: "running" | "paused" | "crashed" | "stopped" | "failed" | "unreachable";
  /** `null` while it is down. */
  role: Role | null;
  /** It believes that it leads, but another server leads a later term. */
  stale: boolean;
  membership: "voter" | "joining" | "leaving" | "learner" | "none";
  term: number;
  votedFor: ServerId | null;
  /** The leader that it follows. */
  follows: ServerId | null;
  /** Of a candidate or pre-candidate: the servers whose yes and no it has got, itself included. */
  votes: { granted: ServerId[]; refused: ServerId[] } | null;
  /** A full ring is `longest`: the longest election timeout, or the time between heartbeats. */
  timer: { kind: "election" | "heartbeat"; due: Time; longest: number } | null;
  speed: "fast" | "normal" | "slow";
  /** Added to every message that it handles. */
  latency: number;
  /** Why it has failed, and other faults: a slow or full disk, a stalled state machine, a wrong clock. */
  notes: string[];
  log: Log;
  /** A leader's view of the others. */
  peers: {
    id: ServerId;
    nextIndex: number;
    matchIndex: number;
    alive: boolean;
    snapshot: boolean;
  }[];
}

export interface Log {
  /** The entries up to `base` are compacted; the snapshot covers those up to `snapshot`, which is not less. */
  base: number;
  snapshot: number;
  /** Entries after `durable` are only in memory. `commit` and `applied` are 0 while the server is down. */
  durable: number;
  commit: number;
  applied: number;
  last: number;
  lastTerm: number;
  /** Its last 40 entries at most. A real cluster shows none, and a recording has no `text`. */
  entries: Entry[];
  /** The latest 40 entries that it had and has lost: replaced by a leader's, or not yet on disk in a crash. */
  overwritten: { index: number; term: number; at: Time }[];
}

export interface Entry {
  index: number;
  term: number;
  kind: "no-op" | "members" | "session" | "command";
  /** Such as `append notes.txt +6 B`. */
  text: string;
}

export interface Link {
  from: ServerId;
  to: ServerId;
  cut: boolean;
  latency: number;
  jitter: number;
  /** Probabilities, from 0 to 1. */
  loss: number;
  duplicate: number;
  reorder: number;
}

export interface Message {
  /** As orders for single messages name it. A duplicate has the number of its original. */
  number: number;
  from: ServerId;
  to: ServerId;
  /** `RequestVote`, `RequestPreVote`, `AppendEntries`, `InstallSnapshot`, `TimeoutNow`, `ReadIndex` or `Rejoin`. */
  kind: string;
  reply: boolean;
  /** Of a reply: whether it says yes. */
  ok: boolean | null;
  term: number;
  /** How many entries it carries; a heartbeat has none. */
  entries: number;
  /** As in the trace: `RequestVote term=1 last=0@0`. */
  text: string;
  /** For inspecting it, by the names of figure 2: `[["term", "1"], ["lastLogIndex", "0"], ...]`. */
  fields: [string, string][];
  state: "flying" | "held" | "delivered" | "lost";
  sent: Time;
  /** When it will arrive, arrived or was lost; `null` while it is held or queued behind a rate. On a cut link it is lost as it is sent. */
  due: Time | null;
  /** Why it was lost. */
  why: string | null;
}

export interface Call {
  /** Counts the calls of the run. */
  id: number;
  line: string;
  /** The only server that is asked; `null` if the client looks for the leader. */
  server: ServerId | null;
  began: Time;
  ended: Time | null;
  outcome: "pending" | "done" | "refused" | "unknown";
  /** The result, or why there is none. */
  text: string;
}

export interface Lock {
  name: string;
  /** That of its holder, as the most advanced running server has it; `null` if it is free. */
  token: number | null;
  claims: Claim[];
}

/** A client that has asked for a lock. */
export interface Claim {
  holder: string;
  /** A stalled client may be wrong. */
  belief: "waits" | "holds" | "lost";
  stalled: boolean;
  /** The one that it got last. */
  token: number | null;
  /** The time to live, in milliseconds. */
  ttl: number;
  /** When the lock with that token can expire at the earliest. */
  expiry: Time;
}

export interface Happening {
  at: Time;
  server: ServerId | null;
  /** One sentence. */
  text: string;
  /** False for the routine, such as heartbeats and their replies. */
  notable: boolean;
  /** The `id` of the rule that has fired. */
  rule: string | null;
  /** The arrow of the state diagram; both ends may be the same. */
  transition: { from: Role | "down"; to: Role | "down" } | null;
}

export interface Lamp {
  /** Such as `election_safety`; `other` for the sixth. */
  id: string;
  name: string;
  /** What it promises. */
  text: string;
  violation: { at: Time; text: string } | null;
}

export interface Question {
  /** Such as `why 3 lost leadership`. */
  line: string;
  about: "cluster" | "server" | "entry" | "vote";
  server: ServerId | null;
  index: number | null;
}

export interface Tape {
  /** The name of the example, file or lesson. */
  title: string | null;
  /** Each lasts until the next begins. `elected` is `null` if nobody won it. */
  terms: { term: number; from: Time; leader: ServerId | null; elected: Time | null }[];
  /** Every line of the run. `at` is `null` if it is never reached; `acts` is false for `wait`, `expect` and the like. */
  orders: { at: Time | null; line: string; acts: boolean; typed: boolean }[];
  marks: {
    at: Time;
    kind: "down" | "up" | "expiry" | "violation";
    server: ServerId | null;
    text: string;
  }[];
  /**
   * The stops of a talk: each comment of the scenario, and the time that the lines below it take, which may be none.
   * A stop of another ending has its time once it is visited. `expects` are the `expect` lines with which it ends.
   */
  captions: { text: string; panel?: string; expects: string[]; from: Time; to: Time }[];
}

export interface Why {
  /** The console's answer. */
  text: string;
  /** Its first sentence: what is the case. */
  statement: string;
  /** `order` is an index into the tape's `orders`. */
  causes: { order: number; at: Time; line: string }[];
  /** How it came about, oldest first. */
  chain: { at: Time; text: string }[];
  /** The run without the causes, at the moment of the first: `open` it and play. Ask for the `script` first, to return. */
  without: Script | null;
}

/** The whole run as a scenario, and the present moment: `open` with these two gives the same frame. */
export interface Script {
  /** At a stop of a talk, `text` ends here, and this is the whole scenario. */
  talk?: string;
  text: string;
  at: Time;
}

export interface Files {
  server: ServerId;
  /** The index that they reflect. */
  applied: number;
  /** At most 100. `text` is the first 4 KiB, or `null` if it is not text or not known. */
  files: { name: string; size: number; revision: number; text: string | null }[];
  more: boolean;
}

export interface Lesson {
  name: string;
  title: string;
  kind: "predict" | "make" | "break";
  section: string;
  /** Paragraphs, with `code` in backticks. */
  text: string;
  /** The keywords of the orders that it allows. */
  allowed: string[];
  /** Lines of `expect`. */
  goal: string[];
  /** For `predict a`, `predict b` and so on. */
  choices: string[];
  hints: string[];
  /** Lines to `run` one by one. */
  solution: string[];
  /** Shown when it is solved. */
  moral: string;
  bug: string | null;
  /** If it is a teacher's: its file, and that without solution, hints, moral and comments. */
  file: string | null;
  exam: string | null;
}

export interface LessonFile {
  name: string;
  text: string;
}

/** A lesson under way. Its words are lines for `run`: `hint`, `check`, `predict a`, `solution`, `fix`, `again`. */
export interface Attempt {
  name: string;
  hintsShown: number;
  /** The letter of the first prediction. */
  prediction: string | null;
  /** On what is handed in: the first prediction, the last check that has passed, or else the last check. */
  verdict: Verdict | null;
  /** Of the last check or prediction, if that is not the one that counts. */
  later: Verdict | null;
}

export interface Verdict {
  passed: boolean;
  /** The moment that was judged. */
  at: Time;
  /** `unmet` says why a goal does not hold. */
  goals: { line: string; unmet: string | null }[];
}
