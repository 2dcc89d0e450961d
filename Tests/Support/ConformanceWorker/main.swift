// The Swift worker of Tests/Libraries/Python/test_worker_conformance.py. Its only argument is the shutdown timeout in seconds.
import Apus
import Foundation

protocol Job {
    var path: String { get }
    /// How long to run, instead of waiting for the gate.
    var seconds: Double? { get }
    var kills: String? { get }
    /// How long the handler takes to stop when it is cancelled.
    var cleanup: Double? { get }
}

struct Plain: TaskParameters, Job {
    static let taskType = "plain"
    var path: String
    var seconds: Double?
    var kills: String?
    var cleanup: Double?
}

struct Chunked: TaskParameters, Job {
    static let taskType = "chunk"
    var path: String
    var seconds: Double?
    var kills: String?
    var cleanup: Double?
}

/// Appends a line to the file of each task.
func record(_ suffix: String, for paths: [String]) throws {
    for path in paths {
        let file = FileHandle(
            fileDescriptor: open("\(path).\(suffix)", O_WRONLY | O_CREAT | O_APPEND, 0o644), closeOnDealloc: true)
        try file.write(contentsOf: Data("\n".utf8))
    }
}

/// It yields the processor, so that it delays no other trial.
func computeUntilGateOpens() { while access("gate", F_OK) != 0 { sched_yield() } }

func waitForGate() async throws {
    while access("gate", F_OK) != 0 {
        try await Task.sleep(for: .milliseconds(200))
        guard access("busy", F_OK) == 0 else { continue }
        for _ in 0..<ProcessInfo.processInfo.activeProcessorCount { Task.detached { computeUntilGateOpens() } }
        computeUntilGateOpens()
    }
}

func run(_ jobs: [any Job]) async throws {
    let paths = jobs.map(\.path)
    try record("started", for: paths)
    if jobs.contains(where: { $0.kills != nil }) {
        try await Task.sleep(for: .milliseconds(200))
        kill(getpid(), SIGKILL)
    }
    do {
        if let seconds = jobs.compactMap(\.seconds).max() {
            try await Task.sleep(for: .seconds(seconds))
        } else {
            try await waitForGate()
        }
    } catch {
        if let cleanup = jobs.compactMap(\.cleanup).max() {
            try await Task.detached { try await Task.sleep(for: .seconds(cleanup)) }.value
            try record("ended", for: paths)
        }
        throw error
    }
    try record("finished", for: paths)
}

let environment = ProcessInfo.processInfo.environment
guard let stopSeconds = CommandLine.arguments.last.flatMap(Double.init),
    let chunkSize = environment["CHUNK_SIZE"].flatMap({ Int($0) }),
    let chunkSeconds = environment["CHUNK_SECONDS"].flatMap(Double.init)
else {
    fatalError("usage: APUS_URL=URL CHUNK_SIZE=N CHUNK_SECONDS=S ConformanceWorker STOP_SECONDS")
}

var handlers = Handlers()
handlers.add(Plain.self) { task, _ in try await run([task]) }
handlers.add(chunksOf: chunkSize, within: .seconds(chunkSeconds), Chunked.self) { tasks, _ in try await run(tasks) }
var worker = Worker(handlers: handlers, slots: environment["SLOTS"].flatMap { Int($0) } ?? 4)
worker.shutdownTimeout = .seconds(stopSeconds)
try await worker.runUntilSignal()
