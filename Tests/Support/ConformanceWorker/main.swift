// The Swift worker of Tests/Python/test_worker_conformance.py. Its only argument is the shutdown timeout in seconds.
import Apus
import Foundation

struct Plain: TaskParameters {
    static let taskType = "plain"
    var path: String
}

struct Chunked: TaskParameters {
    static let taskType = "chunk"
    var path: String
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

func runUntilGateOpens(_ paths: [String]) async throws {
    try record("started", for: paths)
    while access("gate", F_OK) != 0 {
        try await Task.sleep(for: .milliseconds(200))
        guard access("busy", F_OK) == 0 else { continue }
        for _ in 0..<ProcessInfo.processInfo.activeProcessorCount { Task.detached { computeUntilGateOpens() } }
        computeUntilGateOpens()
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
handlers.add(Plain.self) { task, _ in try await runUntilGateOpens([task.path]) }
handlers.add(chunksOf: chunkSize, within: .seconds(chunkSeconds), Chunked.self) { tasks, _ in
    try await runUntilGateOpens(tasks.map(\.path))
}
var worker = Worker(handlers: handlers)
worker.shutdownTimeout = .seconds(stopSeconds)
try await worker.runUntilSignal()
