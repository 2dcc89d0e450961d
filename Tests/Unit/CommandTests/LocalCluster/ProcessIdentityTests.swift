import Foundation
import Testing

@testable import ApusClientCommands

/// Launching detached processes, and signalling only the intended process.
struct ProcessIdentityTests {
    private func launch(_ script: String, log: String = "/dev/null") throws -> ProcessIdentity {
        try launchDetached(
            executable: "/bin/sh", arguments: ["-c", script], environment: ["PATH": "/usr/bin:/bin"], logPath: log)
    }

    /// A zombie would make every later exit test hang, because Swift Testing waits for any child of this process.
    private func killAndReap(_ process: ProcessIdentity) {
        process.sendSignal(SIGKILL)
        waitpid(process.pid, nil, 0)
    }

    @Test func aProcessIsRunningThenStoppedThenGone() async throws {
        let process = try launch("exec sleep 60")
        defer { killAndReap(process) }
        #expect(process.state == .running)
        process.sendSignal(SIGSTOP)
        #expect(try await pollUntil(within: .seconds(5), every: .milliseconds(2)) { process.state == .stopped })
        process.sendSignal(SIGCONT)
        #expect(try await pollUntil(within: .seconds(5), every: .milliseconds(2)) { process.state == .running })
        #expect(process.sendSignal(SIGKILL))
        // The process has not been reaped, so it is a zombie, which counts as gone.
        #expect(try await pollUntil(within: .seconds(5), every: .milliseconds(2)) { process.state == .exited })
        #expect(!process.sendSignal(SIGKILL))
        #expect(try await process.waitForExit(within: .seconds(5)))
    }

    @Test func processWithReusedPIDIsNeverSignalled() throws {
        let process = try launch("exec sleep 60")
        defer { killAndReap(process) }
        for (ticks, boot) in [(process.startTicks + 1, process.boot), (process.startTicks, "another boot")] {
            let text = #"{"pid": \#(process.pid), "startTicks": \#(ticks), "boot": "\#(boot)"}"#
            let other = try JSONDecoder().decode(ProcessIdentity.self, from: Data(text.utf8))
            #expect(other.state == .exited)
            #expect(!other.sendSignal(SIGKILL))
        }
        #expect(process.state == .running)
    }

    @Test func identityIsNilForMissingProcess() {
        #expect(ProcessIdentity(pid: -1) == nil)
        #expect(ProcessIdentity(pid: getpid())?.state == .running)
    }

    @Test func detachedProcessInheritsNoDescriptorsSessionOrSignalState() async throws {
        let directory = try TemporaryDirectory()
        let log = directory.path + "/log"
        // Simulate a descriptor inherited from a shell, without the close-on-exec flag.
        let leaked = open("/dev/zero", O_RDONLY)
        defer { close(leaked) }
        #expect(fcntl(leaked, F_SETFD, 0) == 0)

        let process = try launch(
            "ls -l /proc/$$/fd; cut -d' ' -f6 /proc/$$/stat; echo $$; kill -USR1 $$; sleep 60", log: log)
        #expect(
            try await process.waitForExit(within: .seconds(5)),
            "SIGUSR1 has its default effect and terminates the process")
        let lines = try String(contentsOfFile: log, encoding: .utf8).split(separator: "\n").map(String.init)
        #expect(lines.contains { $0.contains("0 -> /dev/null") })
        #expect(lines.count { $0.hasSuffix(log) } == 2, "standard output and error: \(lines)")
        #expect(!lines.contains { $0.contains("/dev/zero") })
        #expect(lines.suffix(2).first == lines.last, "the process has its own session: \(lines)")
    }

    @Test func launchingMissingExecutableThrows() {
        #expect(throws: LaunchError.self) {
            try launchDetached(executable: "/does/not/exist", arguments: [], environment: [:], logPath: "/dev/null")
        }
    }

    @Test func outputIsAppendedToLog() async throws {
        let directory = try TemporaryDirectory()
        let log = directory.path + "/log"
        for text in ["one", "two"] {
            #expect(try await launch("echo \(text)", log: log).waitForExit(within: .seconds(5)))
        }
        #expect(try String(contentsOfFile: log, encoding: .utf8) == "one\ntwo\n")
    }

    @Test func processIsAliveUntilItsLastThreadExits() async throws {
        let process = try launch(
            "exec python3 -c 'import ctypes, threading; threading.Timer(60, int).start(); ctypes.CDLL(None).pthread_exit(0)'"
        )
        defer { killAndReap(process) }
        let isZombie = try await pollUntil(within: .seconds(30), every: .milliseconds(10)) {
            try String(contentsOfFile: "/proc/\(process.pid)/stat", encoding: .utf8).contains(") Z ")
        }
        #expect(isZombie && process.isAlive)
    }

    @Test(arguments: ["TERM", "USR1"]) func shutdownRequestUsesASignalThatTheProcessHandles(name: String) async throws {
        let directory = try TemporaryDirectory()
        let log = directory.path + "/log"
        let process = try launch(
            "trap 'echo handled; exit' \(name); echo ready; while sleep 0.05; do :; done", log: log)
        defer { killAndReap(process) }
        _ = try await pollUntil(within: .seconds(30), every: .milliseconds(10)) {
            try String(contentsOfFile: log, encoding: .utf8) == "ready\n"
        }
        process.requestNodeShutdown()
        #expect(try await process.waitForExit(within: .seconds(30)))
        #expect(try String(contentsOfFile: log, encoding: .utf8) == "ready\nhandled\n")
    }
}
