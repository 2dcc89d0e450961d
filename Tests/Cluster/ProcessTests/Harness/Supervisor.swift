import Foundation

@testable import ApusClientCommands

/// Cleans up everything that a test started, even if the test process crashes, is killed, or exceeds its time limit.
///
/// A shell in a separate session reads `process PID START-TICKS` and `namespace NAME` lines from a named pipe. When the
/// pipe closes, the shell kills each registered process whose start time still matches. It then deletes the network
/// namespaces with their interfaces, and the test's directory.
///
/// The shell also kills indirect children, such as the nodes that `apus up` starts. It finds them by the unique
/// directory name in their arguments or environment.
///
/// `PR_SET_PDEATHSIG` is not an alternative, because it fires when the *thread* that started a process exits.
final class Supervisor: Sendable {
    let directory: String
    private let pipe: Int32
    private let shell: ProcessIdentity

    private static let script = """
        while read -r kind what ticks; do
            case $kind in
            process) list="$list $what:$ticks" ;;
            namespace) namespaces="$namespaces $what" ;;
            esac
        done
        for entry in $list; do
            pid=${entry%%:*}
            now=$(sed 's/.*) //' "/proc/$pid/stat" 2>/dev/null | cut -d' ' -f20)
            [ "$now" = "${entry#*:}" ] && kill -KILL "$pid"
        done
        set -- /proc/[0-9]*/environ /proc/[0-9]*/cmdline
        for pid in $(grep -lsF "$0" "$@" | cut -d/ -f3); do [ "$pid" != $$ ] && kill -KILL "$pid"; done
        for name in $namespaces; do ip netns delete "$name"; done
        rm -rf "$0"
        """

    init() throws {
        directory = FileManager.default.temporaryDirectory.appending(path: "apus-cluster-\(UUID().uuidString)").path
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        guard mkfifo(directory + "/pipe", 0o600) == 0 else {
            throw HarnessError("mkfifo: \(String(cString: strerror(errno)))")
        }
        // Opening for both reading and writing does not block until the shell opens the pipe.
        pipe = open(directory + "/pipe", O_RDWR | O_CLOEXEC)
        guard pipe >= 0 else { throw HarnessError("open: \(String(cString: strerror(errno)))") }
        // The shell inherits the read end. If it opened the pipe itself, it would block forever if the test had
        // already ended.
        shell = try launchDetached(
            executable: "/bin/sh", arguments: ["-c", Self.script, directory],
            environment: ["PATH": "/usr/sbin:/usr/bin:/sbin:/bin"],
            inputPath: directory + "/pipe", logPath: "/dev/null")
    }

    /// Registers a process to be killed when the test ends.
    func adopt(_ process: ProcessIdentity) throws {
        guard writeLine("process \(process.pid) \(process.startTicks)") else {
            process.sendSignal(SIGKILL)
            throw HarnessError("the supervisor's pipe is full or closed")
        }
    }

    /// Registers a network namespace to be deleted when the test ends. The namespace does not need to exist yet.
    func adopt(namespace: String) throws {
        guard writeLine("namespace \(namespace)") else { throw HarnessError("the supervisor's pipe is full or closed") }
    }

    private func writeLine(_ line: String) -> Bool {
        let bytes = Array((line + "\n").utf8)
        return write(pipe, bytes, bytes.count) == bytes.count
    }

    /// Kills the remaining processes and removes the directory.
    func tearDown() async throws {
        close(pipe)
        // The directory may hold a whole build, which takes long to delete while other tests keep the disk busy.
        guard try await shell.waitForExit(within: .seconds(120)) else {
            throw HarnessError("the supervisor did not exit")
        }
    }
}

/// A failure in the test harness, or a timeout while waiting for a condition.
struct HarnessError: Error, CustomStringConvertible {
    var description: String

    init(_ description: String) { self.description = description }
}
