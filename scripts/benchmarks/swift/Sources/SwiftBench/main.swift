// The Swift counterpart of the Python clients and workers in ../compare. It uses the same commands and the same job log.
import Apus
import Foundation

struct Work: TaskParameters {
    static let taskType = "work"
    var submitted: Double
    var payload = String(repeating: "x", count: 100)
}

struct Load: Decodable {
    var clients: Int
    var seconds: Double
    var batch: Int
    var maxJobs: Int
}

struct Report: Encodable {
    var count = 0
    var cpu = 0.0
    var latencies: [Double] = []
}

func seconds(on clock: clockid_t = CLOCK_MONOTONIC) -> Double {
    var time = timespec()
    clock_gettime(clock, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
}

func reply(_ line: Data) { FileHandle.standardOutput.write(line + Data("\n".utf8)) }

func runWorker(url: String, slots: Int) async throws {
    let log = open("jobs.log", O_WRONLY | O_APPEND)
    var handlers = Handlers()
    handlers.add(Work.self) { job, _ in
        let line = "\(job.submitted) \(seconds())\n"
        _ = write(log, line, line.utf8.count)
    }
    try await Worker(url, handlers: handlers, slots: slots).runUntilSignal()
}

func submit(_ load: Load, through client: Client) async throws -> Report {
    var report = Report()
    let end = seconds() + load.seconds
    while case let now = seconds(), now < end, report.count < load.maxJobs {
        if load.batch > 0 {
            try await client.submit(contentsOf: Array(repeating: Work(submitted: now), count: load.batch))
        } else {
            try await client.submit(Work(submitted: now))
        }
        report.latencies.append(seconds() - now)
        report.count += max(load.batch, 1)
    }
    return report
}

/// Like a web service, one process has all submitters, and they share a client for each node.
func runClients(urls: [String]) async throws {
    let clients = urls.map { Client($0) }
    let decoder = JSONDecoder()
    decoder.keyDecodingStrategy = .convertFromSnakeCase
    while let line = readLine() {
        let load = try decoder.decode(Load.self, from: Data(line.utf8))
        let submitters = (0..<load.clients).map { clients[$0 % clients.count] }
        try await withThrowingTaskGroup { group in
            for client in submitters { group.addTask { for _ in 0..<10 { try await client.submit(Work(submitted: 0)) } } }
            try await group.waitForAll()
        }
        reply(Data("ready".utf8))
        _ = readLine()
        let cpu = seconds(on: CLOCK_PROCESS_CPUTIME_ID)
        var reports = try await withThrowingTaskGroup { group in
            for client in submitters { group.addTask { try await submit(load, through: client) } }
            return try await group.reduce(into: []) { $0.append($1) }
        }
        reports[0].cpu = seconds(on: CLOCK_PROCESS_CPUTIME_ID) - cpu
        reply(try JSONEncoder().encode(reports))
        _ = readLine()
        reply(Data("ended".utf8))
    }
}

let arguments = Array(CommandLine.arguments.dropFirst())
if arguments.count == 3, arguments[0] == "worker", let slots = Int(arguments[2]) {
    try await runWorker(url: arguments[1], slots: slots)
} else if arguments.first == "clients" {
    try await runClients(urls: Array(arguments.dropFirst()))
} else {
    fatalError("usage: SwiftBench worker URL SLOTS | clients URL...")
}
