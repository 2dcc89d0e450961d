import ApusSimulator
import Foundation

/// The main loop of a child process, which reads one JSON request per line and writes one JSON report per line.
///
/// Simulations run in child processes because a bug may cause a trap. `RunnerPool` then knows which seed caused the
/// trap.
enum RunnerChild {
    static func serveRequests() throws {
        let decoder = JSONDecoder()
        let encoder = JSONEncoder()
        while let line = readLine(strippingNewline: true) {
            let request = try decoder.decode(SimulationRequest.self, from: Data(line.utf8))
            let began = Date()
            var report = try request.run()
            report.elapsed = Date().timeIntervalSince(began)
            var bytes = try encoder.encode(report)
            bytes.append(UInt8(ascii: "\n"))
            try FileHandle.standardOutput.write(contentsOf: bytes)
        }
    }
}
