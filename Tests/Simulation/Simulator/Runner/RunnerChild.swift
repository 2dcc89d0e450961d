import ApusSimulator
import Foundation

/// The main loop of a child process, which reads one JSON request per line and writes one JSON report per line.
///
/// Simulations run in child processes because a bug may cause a trap. `RunnerPool` then knows which seed caused the
/// trap. After a violated `invariant()`, the child writes the report of the failed run and exits.
enum RunnerChild {
    /// The CPU time after which `SIGPROF` ends a run as hung. Elapsed time would depend on what else the machine does.
    private static let runCPULimitSeconds = 300

    static func serveRequests() throws {
        let decoder = JSONDecoder()
        while let line = readLine(strippingNewline: true) {
            let request = try decoder.decode(SimulationRequest.self, from: Data(line.utf8))
            let began = Date()
            var limit = itimerval(it_interval: timeval(), it_value: timeval(tv_sec: runCPULimitSeconds, tv_usec: 0))
            setitimer(__itimer_which_t(ITIMER_PROF.rawValue), &limit, nil)
            var report = try request.run { report in
                try? write(report)  // Dropped: after a write error, the pool reports a crash.
                _exit(1)
            }
            report.elapsed = Date().timeIntervalSince(began)
            try write(report)
        }
    }

    private static func write(_ report: SimulationReport) throws {
        var bytes = try JSONEncoder().encode(report)
        bytes.append(UInt8(ascii: "\n"))
        try FileHandle.standardOutput.write(contentsOf: bytes)
    }
}
