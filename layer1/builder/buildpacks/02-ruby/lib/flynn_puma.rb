# Puma cuts a response off if its socket is not writable for 10 s, and has no setting for that. A full socket becomes
# writable only when a third of its buffer has been sent, which takes longer for a visitor at 50 kB/s. The router
# disconnects visitors that stall. Ruby loads this file through RUBYOPT, before Puma.
TracePoint.new(:end) do |trace|
  next unless trace.path.end_with?("/puma/const.rb") && trace.self.const_defined?(:WRITE_TIMEOUT, false)

  trace.self.send(:remove_const, :WRITE_TIMEOUT)
  trace.self.const_set(:WRITE_TIMEOUT, 600)
  trace.disable
end.enable
