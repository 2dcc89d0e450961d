// Package.swift substitutes this file for the `ApusNode` module on systems other than Linux.
#error("Apus nodes need Linux. Here, use only the Apus and ApusTesting libraries, and run nodes in a container.")
