// The Swift program of Tests/Libraries/Python/test_swift_interop.py. With CODEC=1, it reverses the bytes of all values.
import Apus
import Foundation
import Synchronization

/// Returns its value by every route that a value can take through a worker.
struct Relay: TaskParameters {
    static let taskType = "relay"
    typealias Output = [String: RawJSON]
    var value: RawJSON
}

struct Keep: TaskParameters {
    static let taskType = "keep"
    typealias Output = RawJSON
    var value: RawJSON
}

/// A Python worker runs it.
struct Mirror: TaskParameters {
    static let taskType = "mirror"
    typealias Output = RawJSON
    var value: RawJSON
}

/// A Python worker has the same handler.
struct TenSteps: TaskParameters {
    static let taskType = "ten_steps"
    typealias Output = Int
    var directory: String
}

struct Declined: Error {}

func append(_ line: String, to path: String) throws {
    let file = FileHandle(fileDescriptor: open(path, O_WRONLY | O_CREAT | O_APPEND, 0o644), closeOnDealloc: true)
    try file.write(contentsOf: Data("\(line)\n".utf8))
}

func makeHandlers() -> Handlers {
    // The first attempt of a task may have gone to the worker of an earlier test.
    let startedTasks = Mutex<Set<String>>([])
    let isFirstRun: @Sendable (TaskContext) -> Bool = { context in
        startedTasks.withLock { $0.insert(context.id).inserted }
    }
    var handlers = Handlers()
    handlers.add(Keep.self) { task, context in
        guard isFirstRun(context) else { return try context.saved(RawJSON.self) ?? .null }
        try await context.save(task.value)
        throw Later(.zero)
    }
    handlers.add(Relay.self) { task, context in
        let step = try await context.step("step") { isFirstRun(context) ? task.value : try RawJSON("\"repeated\"") }
        let signal = try await context.wait(forSignal: context.id, as: RawJSON.self) ?? .null
        return [
            "payload": task.value, "step": step, "signal": signal,
            "checkpoint": try await context.parents[0].result(RawJSON.self),
        ]
    }
    handlers.add(TenSteps.self) { task, context in
        let effects = task.directory + "/effects"
        try? await context.step("card") {
            try append("card", to: effects)
            throw Declined()
        }
        var total = 0
        for number in 0..<10 {
            total += try await context.step("step \(number)") {
                try append("step \(number)", to: effects)
                return String(repeating: "x", count: 1000 * number)
            }.count
            if number == 4 {
                for _ in 0..<2 { _ = try await context.wait(forSignal: "never", atMost: .milliseconds(10)) }
            }
            if number == 6 { try await context.sleep("pause", for: .milliseconds(200)) }
            let marker = task.directory + "/saved \(number)"
            guard !FileManager.default.fileExists(atPath: marker) else { continue }
            try append("", to: marker)
            kill(getpid(), SIGKILL)
        }
        return total
    }
    return handlers
}

func printLine(_ text: some CustomStringConvertible) { FileHandle.standardOutput.write(Data("\(text)\n".utf8)) }

var (client, worker) = (Client(), Worker(handlers: makeHandlers(), slots: 8))
if ProcessInfo.processInfo.environment["CODEC"] == "1" {
    client.codec = try PayloadCodec(encode: { Data($0.reversed()) }, decode: { Data($0.reversed()) })
    worker.codec = client.codec
}
switch CommandLine.arguments.last {
case "work":
    try await worker.runUntilSignal()
    printLine("stopped")
    try await Task.sleep(for: .seconds(600))
case "cancel":
    let running = Task { [worker] in try await worker.runUntilSignal() }
    running.cancel()
    try await running.value
case "submit":
    let tasks = try sequence(state: (), next: { _ in readLine() }).map { Mirror(value: try RawJSON($0)) }
    for task in try await client.submit(contentsOf: tasks) { printLine(try await task.result()) }
case "burst":
    try await withThrowingDiscardingTaskGroup { [client] group in
        for _ in 0..<4 { group.addTask { _ = try await client.submit(Keep(value: .null)) } }
    }
    fallthrough
case "one":
    printLine(try await client.submit(Keep(value: .null)).id)
case "outbox":
    let row = try client.outboxRow(
        for: Mirror(value: RawJSON(readLine() ?? "")),
        options: TaskOptions(orderingKey: "orders", metadata: ["from": "outbox"]))
    printLine(try RawJSON(encoding: [row.key, row.orderingKey, row.task]))
default: fatalError("usage: APUS_URL=URL InteropProgram work | cancel | submit | burst | one | outbox")
}
