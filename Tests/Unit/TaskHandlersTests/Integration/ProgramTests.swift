import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Synchronization
import Testing

@testable import ApusTaskHandlers

/// Tests the `exec` handler, which runs the operator's programs from a dedicated directory.
@Suite struct ProgramTests {
    private let workspace: Workspace
    private let handler: ProgramHandler

    init() throws {
        workspace = try Workspace()
        handler = ProgramHandler(directory: workspace.path + "/programs")
        try FileManager.default.createDirectory(atPath: handler.directory, withIntermediateDirectories: false)
    }

    private func installProgram(_ name: String, _ script: String, mode: Int = 0o755) throws {
        let path = handler.directory + "/" + name
        try ("#!/bin/sh\n" + script).write(toFile: path, atomically: false, encoding: .utf8)
        try FileManager.default.setAttributes([.posixPermissions: mode], ofItemAtPath: path)
    }

    private func run(_ payload: String) async throws -> String {
        String(decoding: try await handler.run(try workspace.attempt(Array(payload.utf8))), as: UTF8.self)
    }

    private func failure(_ payload: String) async throws -> HandlerError {
        try #require(await #expect(throws: HandlerError.self) { _ = try await run(payload) })
    }

    @Test func inputIsPassedInAndOutputIsReturned() async throws {
        try installProgram("copy", "cat")
        #expect(
            try await run(#"{"program":"copy","input": {"b" : 1.50, "a":[ "é" ]}}"#) == #"{"b" : 1.50, "a":[ "é" ]}"#)
        // A program may exit without reading a large input.
        try installProgram("words", #"printf '%s\n' "$1" "$2" "$TASK_ATTEMPT" "$PWD" "$APUS_REGISTRY""#)
        let large = String(repeating: "x", count: 1 << 20)
        #expect(
            try await run(#"{"program":"words","arguments":["a b","c\"d"],"input":"\#(large)"}"#)
                == OrderedJSON.string("a b\nc\"d\n1\n\(workspace.path)\n\n").rendered)
        try installProgram("large", "head -c 3000000 /dev/zero | tr '\\0' 7")
        #expect(try await run(#"{"program":"large"}"#) == String(repeating: "7", count: 3_000_000))
        try installProgram("silent", "exit 0")
        #expect(try await run(#"{"program":"silent"}"#) == #""""#)
    }

    /// An operator may copy a new version into the directory while tasks are starting.
    @Test func programBeingWrittenStartsOnceComplete() async throws {
        try installProgram("copied", "echo 1")
        try installProgram("writer", #"exec 4>>"$1"; : > writes; sleep 0.3"#)
        async let writer = run(#"{"program":"writer","arguments":["\#(handler.directory)/copied"]}"#)
        let deadline = ContinuousClock.now + .seconds(30)
        while (try? workspace.contents(of: "writes")) == nil {
            try #require(.now < deadline)
            await Task.yield()
        }
        #expect(try await run(#"{"program":"copied"}"#) == "1")
        _ = try await writer
    }

    @Test func exitStatusDeterminesTheFailure() async throws {
        try installProgram("end", "echo no such row >&2; exit $1")
        for (code, isRetryable) in [(1, true), (65, false), (75, true)] {
            let error = try await failure(#"{"program":"end","arguments":["\#(code)"]}"#)
            #expect(error.type == "program_failed" && error.isRetryable == isRetryable)
            #expect(error.message == "end exited with code \(code): no such row")
        }
        try installProgram("die", "kill -9 $$")
        let error = try await failure(#"{"program":"die"}"#)
        #expect(error.type == "program_killed" && error.isRetryable && error.message == "die was killed by signal 9")
    }

    @Test func onlyExecutablesInTheProgramDirectoryRun() async throws {
        try installProgram("resize", "echo 1")
        try installProgram("data", "echo 1", mode: 0o644)
        for name in ["../resize", "/bin/sh", "", ".", ".hidden", "a/b"] {
            #expect(try await failure(#"{"program":"\#(name)"}"#).type == "invalid_payload")
        }
        let error = try await failure(#"{"program":"resise"}"#)
        #expect(error.type == "unknown_program" && error.message.hasSuffix(#"did you mean "resize"?"#))
        #expect(try await failure(#"{"program":"data"}"#).type == "unknown_program")
        #expect(try await failure(#"{"program":"resize","input":1,"args":[]}"#).message.contains("arguments"))
        #expect(try await failure(#"{"program":"resize","arguments":["\u0000"]}"#).type == "invalid_payload")
    }

    /// The program reports on file descriptor 3, and a later attempt receives the checkpoint in its environment.
    @Test func programReportsProgressAndCheckpoints() async throws {
        try installProgram(
            "steps",
            """
            echo '{"progress": 0.5, "note": "half", "checkpoint": {"row" : 7}}' >&3
            printf '{"checkpoint": null}' >&3
            printf '%s' "$TASK_CHECKPOINT"
            """)
        let output = Mutex<[String]>([])
        let attempt = TaskAttempt(
            id: TaskID(high: 1, low: 1), spec: TaskSpec(type: "exec", payload: Array(#"{"program":"steps"}"#.utf8)),
            token: FencingToken(run: 1, term: .first, attempt: 1), deadline: Timestamp(milliseconds: 1),
            workDirectory: workspace.path, node: try #require(NodeName("node-1")), checkpoint: Array("[3]".utf8),
            reporter: AttemptReporter(
                progress: { fraction, note in output.withLock { $0.append("\(fraction) \(note ?? "")") } },
                save: { bytes in output.withLock { $0.append(String(decoding: bytes, as: UTF8.self)) } }))
        #expect(String(decoding: try await handler.run(attempt), as: UTF8.self) == "[3]")
        #expect(output.withLock { $0 } == ["0.5 half", #"{"row" : 7}"#, ""])
        try installProgram("typo", #"echo '{"progres": 1}' >&3"#)
        #expect(try await failure(#"{"program":"typo"}"#).message.contains(#"did you mean "progress"?"#))
    }

    @Test func cancellationKillsChildProcesses() async throws {
        try installProgram("long", "sleep 600 & echo $! > started; wait")
        let running = Task { try await run(#"{"program":"long"}"#) }
        let deadline = ContinuousClock.now + .seconds(30)
        var child: pid_t?
        while child == nil {
            try #require(.now < deadline)
            child = (try? workspace.contents(of: "started")).flatMap {
                pid_t(String(decoding: $0, as: UTF8.self).trimmingCharacters(in: .whitespacesAndNewlines))
            }
            await Task.yield()
        }
        running.cancel()
        await #expect(throws: CancellationError.self) { _ = try await running.value }
        // A killed process takes a moment to exit. Then it is gone, or a zombie.
        while let state = try? String(contentsOfFile: "/proc/\(child ?? 0)/stat", encoding: .utf8),
            !state.contains(") Z ")
        {
            try #require(.now < deadline, "\(state)")
            await Task.yield()
        }
    }

    /// The attempt finishes when the program exits, even if a background child still holds its pipes.
    @Test func backgroundChildDoesNotDelayCompletion() async throws {
        try installProgram("leave", "sleep 600 & echo 1")
        let began = ContinuousClock.now
        #expect(try await run(#"{"program":"leave"}"#) == "1")
        #expect(.now - began < .seconds(60))
    }

    /// A killed node cannot clean up, but its programs' process groups must still be killed. A group that was removed
    /// earlier is left alone.
    @Test func processGroupsAreKilledWhenTheNodeExits() async throws {
        func startProcessGroup() throws -> pid_t {
            let shell = Process()
            shell.executableURL = URL(fileURLWithPath: "/bin/sh")
            shell.arguments = ["-c", "setsid sh -c 'echo $$; exec sleep 600 >/dev/null 2>&1' &"]
            let output = Pipe()
            shell.standardOutput = output
            try shell.run()
            let text = String(decoding: output.fileHandleForReading.readDataToEndOfFile(), as: UTF8.self)
            return try #require(pid_t(text.trimmingCharacters(in: .whitespacesAndNewlines)))
        }
        func isRunning(_ process: pid_t) -> Bool {
            guard let state = try? String(contentsOfFile: "/proc/\(process)/stat", encoding: .utf8) else {
                return false
            }
            return !state.contains(") Z ")
        }
        let all = try (0..<4).map { _ in try startProcessGroup() }
        defer { for process in all { kill(process, SIGKILL) } }
        var groups: ProgramGroups? = ProgramGroups()
        for process in all { groups?.add(processGroup: process) }
        groups?.remove(processGroup: all[2])
        groups = nil
        let deadline = ContinuousClock.now + .seconds(30)
        while isRunning(all[0]) || isRunning(all[1]) || isRunning(all[3]) {
            try #require(.now < deadline)
            await Task.yield()
        }
        #expect(isRunning(all[2]))
    }
}
