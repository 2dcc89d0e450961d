@testable import ApusNodeCommand

extension SettingSources {
    /// Collects settings whose flags are given under their documented names.
    init(flags: [NodeSetting: String], environment: [String: String] = [:], file: (path: String, text: String)? = nil) {
        let options = Dictionary(uniqueKeysWithValues: flags.map { ($0.key.key, $0.value) })
        self.init(options: options, environment: environment, file: file)
    }
}
