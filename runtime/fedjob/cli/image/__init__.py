"""`fedjob image build`: a training image from the folder of a job."""
