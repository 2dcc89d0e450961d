import ApusNodeCommand
// A static link needs Foundation's own dependencies, which only its static module lists. See `staticRuntime` in Package.swift.
import Foundation

Program.run()
